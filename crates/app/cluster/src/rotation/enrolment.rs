//! Gives the current keys to a node that has missed a rotation, by means of the keys that it still has.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_api::rotation::{GossipKeyUse, TRUSTED};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_engine::certificates::Occasion;
use muster_engine::{AgentLink, AgentLinks as _, LinkError, TransportLinks};
use muster_pki::Authority;
use muster_store::NodeRecord;
use muster_types::{NodeName, SignedDuration, Timestamp};

use super::steps::{self, LoginScripts, patiently};
use super::vpn;
use crate::context::Context;
use crate::guards::DirectGoal;
use crate::open::{EngineOptions, Opened};
use crate::resources::certificates::renewal;
use crate::resources::people;
use crate::state::lease;

/// How long the VPN admits a node that is being enrolled.
const ADMISSION: SignedDuration = SignedDuration::from_mins(2);

/// Returns the nodes that lack something afterwards. Can be repeated.
pub async fn enrol(
    opened: &Opened,
    record: &NodeRecord,
    context: &Context,
) -> Result<BTreeMap<NodeName, String>, Failure> {
    let (authority, node) = (opened.authority()?, &record.name);
    let engine = opened.engine("access enrol", EngineOptions::default())?.engine;
    lease::take(&engine, &opened.name, context).await?;
    let work = async {
        DirectGoal::Adjust.permit(&engine, opened, context).await?;
        if authority.rotation().is_some() || !authority.is_current()? {
            return Err(Failure::new(
                "a rotation is not finished",
                "first run `muster access rotate` again",
                ExitStatus::FAILED,
            ));
        }
        // The hubs may be the only way to it. If this command is killed, they refuse it again by themselves.
        let has_missed = authority.has_missed_rotation(node, &record.token);
        vpn::set_excluded(opened, node, has_missed.then(|| Timestamp::now() + ADMISSION), Some(node), context).await?;
        if let Err(failure) = Box::pin(replace_keys(opened, record, context)).await {
            vpn::set_excluded(opened, node, has_missed.then_some(vpn::ALWAYS), Some(node), context).await?;
            return Err(failure);
        }

        let mut problems = vpn::set_excluded(opened, node, None, None, context).await?;
        let mut updates = renewal::update(opened, Occasion::Command, context).await?;
        updates.retain(|other, _| other == node);
        problems.extend(renewal::problems(&updates, opened));
        problems.extend(people::catch_up(opened, context).await?);
        authority.record_enrolment(node)?;
        Ok(problems)
    };
    let result = Box::pin(work).await;
    engine.release().await?;
    result
}

async fn replace_keys(opened: &Opened, record: &NodeRecord, context: &Context) -> Result<(), Failure> {
    let failed = |reason: String| {
        let hint = "start its machine and run the command again, or replace the node";
        Failure::new(format!("{} was not enrolled: {reason}", record.name), hint, ExitStatus::UNREACHABLE)
    };
    let explained = |error: LinkError| failed(error.to_string());
    let address = *record.addresses.first().ok_or_else(|| failed("it has no address".to_owned()))?;
    let link_with = |authority: Authority| -> Result<Arc<dyn AgentLink>, Failure> {
        Ok(TransportLinks::new(Arc::new(authority), opened.providers.dialer(), None)?.node(&record.name, address))
    };
    let authority = opened.authority()?;
    let links = authority.with_each_key()?.into_iter().map(link_with).collect::<Result<Vec<_>, _>>()?;
    let current = &*links[0];

    context.reporter.notice(&format!("{}: waiting for its agent", record.name));
    patiently(|| widen_trust(&links, authority)).await.map_err(explained)?;
    current.renew().await.map_err(explained)?;
    let (_lock, mut unconfirmed) = steps::sign_services(opened, context).await?;
    unconfirmed.remove(&record.name).map_or(Ok(()), |reason| Err(failed(reason)))?;
    steps::trust(current, authority.ca_pem(), true).await.map_err(explained)?;
    let scripts = LoginScripts::new(opened, true).await?;
    patiently(|| scripts.run(record, Arc::clone(&links[0]))).await.map_err(explained)?;

    // Only now, when the old keys cannot read it there.
    let keys = authority.gossip_keys()?;
    patiently(|| steps::gossip_key(current, &keys[0], GossipKeyUse::Only)).await.map_err(explained)
}

/// Adds the current CA to those of the node, through the first link that it accepts.
async fn widen_trust(links: &[Arc<dyn AgentLink>], authority: &Authority) -> Result<(), LinkError> {
    let mut result = Ok(());
    for link in links {
        result = match link.ask(&TRUSTED, &()).await {
            Ok(trusted) if trusted.contains(authority.ca_pem()) => return Ok(()),
            Ok(trusted) => return steps::trust(&**link, &(trusted + authority.ca_pem()), false).await,
            Err(error @ LinkError::Refused { .. }) => return Err(error),
            Err(error) if result.as_ref().is_err_and(LinkError::is_temporary) && !error.is_temporary() => continue,
            Err(error) => Err(error),
        };
    }
    result
}
