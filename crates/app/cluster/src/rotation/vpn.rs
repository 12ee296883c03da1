//! Ends the ways into the VPN that the old keys have given, and keeps nodes out that still have these keys.

use std::collections::{BTreeMap, BTreeSet};

use muster_app::error::Failure;
use muster_engine::vpn::Network;
use muster_types::{NodeName, Timestamp};

use super::steps::patiently;
use crate::agents::on_each;
use crate::context::Context;
use crate::guards::{Consent, DirectProposal};
use crate::open::Opened;

/// An exclusion that does not depend on any clock.
pub(super) const ALWAYS: Timestamp = Timestamp::UNIX_EPOCH;

/// Only in the state, so that no later command gives the profiles and invitations to a hub.
pub(crate) fn forget_guests(opened: &Opened) -> Result<(), Failure> {
    let Some(vpn) = opened.providers.vpn() else { return Ok(()) };
    DirectProposal::revocation(&opened.name).approve(&Consent::default())?.update_vpn(vpn, |network| {
        network.people.clear();
        network.members.values_mut().for_each(|member| member.invitation = None);
    })?;
    Ok(())
}

/// Invitations always end, because they contain the old CA.
pub(super) async fn end_old_access(
    opened: &Opened,
    missed: &BTreeSet<&NodeName>,
    context: &Context,
) -> Result<BTreeMap<NodeName, String>, Failure> {
    let end = |network: &mut Network| {
        for (node, member) in &mut network.members {
            member.invitation = None;
            if let Some(tunnel) = &mut member.tunnel {
                tunnel.excluded_from = missed.contains(node).then_some(ALWAYS);
            }
        }
    };
    change(opened, end, None, context).await
}

/// `skipped`: a node that cannot be told yet.
pub(super) async fn set_excluded(
    opened: &Opened,
    node: &NodeName,
    from: Option<Timestamp>,
    skipped: Option<&NodeName>,
    context: &Context,
) -> Result<BTreeMap<NodeName, String>, Failure> {
    let set = |network: &mut Network| {
        if let Some(tunnel) = network.members.get_mut(node).and_then(|member| member.tunnel.as_mut()) {
            tunnel.excluded_from = from;
        }
    };
    change(opened, set, skipped, context).await
}

/// Returns the nodes that have not confirmed their new peers.
async fn change(
    opened: &Opened,
    change: impl FnMut(&mut Network),
    skipped: Option<&NodeName>,
    context: &Context,
) -> Result<BTreeMap<NodeName, String>, Failure> {
    let Some(vpn) = opened.providers.vpn() else { return Ok(BTreeMap::new()) };
    let permit = &DirectProposal::revocation(&opened.name).approve(&Consent::default())?;
    permit.update_vpn(vpn, change)?;
    let Some(network) = vpn.read()? else { return Ok(BTreeMap::new()) };
    let mut records = opened.nodes().await?;
    records.retain(|record| {
        let tunnel = network.members.get(&record.name).and_then(|member| member.tunnel.as_ref());
        tunnel.is_some_and(|tunnel| tunnel.excluded_from.is_none()) && Some(&record.name) != skipped
    });
    if network.is_ending {
        let reason = "it has the tunnel of a removed VPN; run `muster up`";
        return Ok(records.into_iter().map(|record| (record.name, reason.to_owned())).collect());
    }

    context.reporter.notice(&format!("{}: the tunnels get their new peers", opened.name));
    let links = &opened.links()?;
    links.clients().under(opened.store.generation(&opened.name).await?);
    let results = on_each(links, &records, |record, _| patiently(|| permit.send_vpn(vpn, links, &record.name))).await;
    let failures = results.into_iter().filter_map(|(record, result)| Some((record.name.clone(), result.err()?)));
    Ok(failures
        .map(|(node, error)| (node, format!("its tunnel has its old peers until `muster up`: {error}")))
        .collect())
}
