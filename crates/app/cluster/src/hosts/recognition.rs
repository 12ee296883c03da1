//! Asks the agents whether hosts have changed their addresses, and adds the changes of hosts to plans.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_engine::compile::{Compiled, ListedHost};
use muster_engine::{AgentLinks as _, LinkError};
use muster_plan::{Plan, ResourceChange, ResourceVerb, Risk, Verb};
use muster_provider::Recognised;
use muster_types::{NodeName, ResourceKind, fold_names};

use crate::context::Context;
use crate::open::numbering::{recognise, recorded_places, renumber};
use crate::open::{ClusterFile, Opened};

/// An agent that takes longer is left to the plan.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Calls `renumber` after asking the agents, whose certificates show whether addresses have changed hands. May ask for passwords.
pub(super) async fn verify(compiled: &mut Compiled, opened: &Opened, context: &Context) -> Result<(), Failure> {
    let Some(hosts) = opened.hosts(context).filter(|_| opened.authority.is_some()) else { return Ok(()) };
    let (links, places, mut nodes) = (opened.links()?, recorded_places(opened).await?, opened.nodes().await?);
    nodes.retain(|node| places.contains_key(&node.name));
    let replies = join_all(nodes.iter().map(async |node| {
        let link = links.node(&node.name, *node.addresses.first()?);
        tokio::time::timeout(ANSWER_TIMEOUT, link.status()).await.ok()
    }));
    let (replies, mut doubted) = (replies.await, Vec::new());
    let is_mixed_up = replies.iter().any(|reply| matches!(reply, Some(Err(LinkError::Untrusted { .. }))));
    for (node, reply) in nodes.iter().zip(replies) {
        match reply {
            Some(Ok(_)) => {}
            None if !is_mixed_up => {}
            _ => doubted.push(node.name.clone()),
        }
    }
    if is_mixed_up {
        hosts.provider.check_logins();
    }
    let unknown =
        hosts.announced("reading the claims of the hosts", Box::pin(renumber(compiled, opened, &doubted))).await?;
    if !unknown.is_empty() && hosts.ask_password(&unknown, &[]).await? {
        renumber(compiled, opened, &doubted).await?;
    }
    Ok(())
}

/// What the records and the claims of hosts say.
#[derive(Default)]
pub(crate) struct HostObservation {
    recorded_places: BTreeMap<NodeName, String>,
    listed: Vec<(ListedHost, Recognised)>,
    /// The nodes whose addresses are from another network than that of the file.
    moving: Vec<NodeName>,
    /// The hosts that accept only a password, each with the key that it gets.
    missing_keys: Vec<(String, String)>,
}

pub(crate) async fn observe(cluster: &ClusterFile, plan: &Plan) -> Result<HostObservation, Failure> {
    let ClusterFile { compiled, opened } = cluster;
    let Some(provider) = opened.providers.existing_hosts() else { return Ok(HostObservation::default()) };
    let created = plan.actions().iter().filter(|action| matches!(action.verb, Verb::Create | Verb::Replace));
    let created: Vec<NodeName> = created.map(|action| action.node.clone()).collect();
    Ok(HostObservation {
        recorded_places: recorded_places(opened).await?,
        listed: recognise(compiled, opened, &[]).await?,
        moving: provider.with_other_network()?,
        missing_keys: provider.keys_to_install(&super::with_spares(compiled, &created)).await,
    })
}

/// The entries of a plan for hosts. Fails if it removes a node whose host may still be listed.
pub(crate) fn changes(seen: HostObservation, compiled: &Compiled, plan: &Plan) -> Result<Vec<ResourceChange>, Failure> {
    let HostObservation { recorded_places: before, listed, mut moving, missing_keys } = seen;
    let entry = |host: &str, reason| ResourceChange::new(ResourceVerb::Update, ResourceKind::Host, host, reason);
    let mut changes = Vec::new();
    for (host, found) in listed {
        let mut removed =
            plan.actions().iter().filter(|action| action.verb == Verb::Remove && action.group == host.group);
        let is_new = host.node.is_some() && !before.values().any(|place| *place == host.place);
        match found {
            Recognised::Renamed(node) if host.node.as_ref() == Some(&node) => {
                let old = before.get(&node).filter(|old| **old != host.place);
                changes.extend(
                    old.map(|old| entry(&host.place, format!("the host of {node}, until now listed as {old}"))),
                );
            }
            Recognised::Renamed(node) if is_new && removed.any(|action| action.node == node) => {
                let message = format!("{} is the host of {node} under a new name", host.place);
                return Err(Failure::new(message, "run `muster up` first", ExitStatus::FAILED));
            }
            Recognised::Unknown(error) if is_new && let Some(action) = removed.next() => {
                let message =
                    format!("cannot tell whether the host of {} is still listed: {}", action.node, error.message);
                let hint = format!("{}; if {} is another machine, add it in a later run", error.hint, host.place);
                return Err(Failure::new(message, hint, ExitStatus::FAILED));
            }
            _ => {}
        }
    }
    moving.retain(|node| plan.actions().iter().any(|action| action.node == *node && action.verb == Verb::Start));
    if !moving.is_empty() {
        let hosts = fold_names(moving.iter().filter_map(|node| compiled.reading.hosts.get(node)).map(String::as_str));
        let reason = "`network` has changed; agents and services restart with new addresses".to_owned();
        changes.push(entry(&hosts, reason).with_risk(Risk::INTERRUPTS_WORK));
    }
    for (host, key) in missing_keys {
        let reason = format!("it accepts only a password, and gets your key {key}");
        changes.push(entry(&host, reason).with_risk(Risk::OPENS_ACCESS).intended_if(true));
    }
    Ok(changes)
}
