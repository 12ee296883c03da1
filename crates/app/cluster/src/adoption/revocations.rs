//! Learns from the nodes which access has ended since the state was copied or lost.

use std::collections::{BTreeMap, BTreeSet};

use muster_app::error::Failure;
use muster_pki::named::Authorities;
use muster_stdx::chain;
use muster_store::NodeRecord;
use muster_types::{NodeName, OneLine, fold_names};
use muster_wireguard::REPORT;

use crate::agents::on_each;
use crate::context::Context;
use crate::guards::{Consent, DirectProposal};
use crate::open::Opened;
use crate::resources::learning::{UNASKED, learn_endings};

/// `silent` nodes are not asked. What they know stays in force on them, and their lists are read before they are replaced.
pub(super) async fn learn(opened: &Opened, silent: &[(NodeName, String)], context: &Context) -> Result<(), Failure> {
    let mut records = opened.nodes().await?;
    records.retain(|it| it.phase != muster_types::Phase::Stopped && silent.iter().all(|(node, _)| *node != it.name));
    learn_certificates(opened, &records, context).await?;
    learn_invitations(opened, &records, context).await?;

    let all: BTreeSet<NodeName> = opened.nodes().await?.into_iter().map(|record| record.name).collect();
    context.pki(&opened.name).update_json(UNASKED, |unasked: &mut BTreeSet<NodeName>| unasked.clone_from(&all))?;
    learn_endings(opened, |node| records.iter().any(|record| record.name == *node), context).await
}

async fn learn_certificates(opened: &Opened, records: &[NodeRecord], context: &Context) -> Result<(), Failure> {
    let links = opened.links()?;
    let learning = on_each(&links, records, |_, link| async move { Ok(opened.certificates.learn(&*link).await) });
    let mut unknown: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for (record, answer) in learning.await {
        match answer {
            Ok(Ok(cas)) => {
                for ca in cas {
                    unknown.entry(ca).or_default().insert(record.name.as_str());
                }
            }
            Err(_) => {}
            Ok(Err(error)) => {
                context.reporter.warning(&format!("cannot read the revocations of {}: {}", record.name, chain(&error)));
            }
        }
    }
    for (ca, nodes) in unknown {
        let (ca, nodes) = (OneLine(&ca), fold_names(nodes));
        context
            .reporter
            .warning(&format!("the CA {ca} is not in this state, and its certificates still work on {nodes}"));
        context.reporter.hint(&format!("restore it, or replace it: `muster ca create {ca}`, then `muster up`"));
    }
    for error in Authorities::new(&context.documents()).all()?.iter().filter_map(|ca| ca.require_newest().err()) {
        context.reporter.warning(&error.to_string());
        context.reporter.hint(&error.hint());
    }
    Ok(())
}

/// Withdraws the invitations that not all hubs confirm.
async fn learn_invitations(opened: &Opened, records: &[NodeRecord], context: &Context) -> Result<(), Failure> {
    let Some(vpn) = opened.providers.vpn() else { return Ok(()) };
    let Some(network) = vpn.read()? else { return Ok(()) };
    let hubs: Vec<NodeRecord> = records.iter().filter(|record| network.is_hub(&record.name)).cloned().collect();
    let reports = on_each(&opened.links()?, &hubs, |_, link| async move { link.ask(&REPORT, &()).await }).await;
    let tunnels: Vec<_> = reports.into_iter().filter_map(|(_, report)| report.ok()?.tunnel).collect();

    let permit = DirectProposal::revocation(&opened.name).approve(&Consent::default())?;
    for (node, member) in &network.members {
        // With any later change, another invitation may have taken its place.
        let is_unchanged =
            tunnels.iter().filter(|tunnel| tunnel.serial <= network.serial).count() == network.hubs().count();
        let has_joined = member.tunnel.is_none() && tunnels.iter().any(|tunnel| tunnel.peer(member.address).is_some());
        if member.invitation.is_some() && !is_unchanged && !has_joined {
            permit.update_vpn(vpn, |network| network.members.get_mut(node).map(|member| member.invitation.take()))?;
            context
                .reporter
                .warning(&format!("the invitation for {node} is withdrawn, since it may have been cancelled"));
        }
    }
    Ok(())
}
