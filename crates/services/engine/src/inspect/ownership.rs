//! Finds signs that the state is not the whole truth: the generation of a later owner, and members that are not recorded.

use std::collections::BTreeSet;

use muster_api::EventBody;
use muster_provider::Machine;
use muster_types::{ClusterName, Generation, NodeName, SignedDuration, Timestamp};

use crate::agents::link::Replies;
use crate::config::EngineConfig;
use crate::members::rings::{names, views};
use crate::records::lineage::NewerOwner;
use crate::{Engine, EngineError};

/// On machines in clouds: the generation at the last takeover. Unlike an agent, it can be read while the machine is stopped.
pub(crate) const GENERATION_TAG: &str = "muster.generation";
/// The others may count a removed node as alive for this long.
const FORGOTTEN_WITHIN: SignedDuration = SignedDuration::from_mins(5);
const EVENTS_MAX: usize = 10_000;

pub(crate) fn tagged_generation<'a>(machines: impl IntoIterator<Item = &'a Machine>) -> Option<Generation> {
    machines.into_iter().filter_map(|machine| machine.tags.get(GENERATION_TAG)?.parse().ok()).max().map(Generation)
}

pub(crate) fn newest_generation<'a>(replies: &Replies, machines: impl IntoIterator<Item = &'a Machine>) -> Generation {
    let heard = replies.values().filter_map(|reply| reply.as_ref().ok()).map(|reply| reply.generation);
    heard.chain(tagged_generation(machines)).max().unwrap_or(Generation(0))
}

/// Nodes that agents see alive and that the state lacks, as after restoring an old backup. Only existing hosts can be
/// missed in this way: other providers list their machines.
pub(crate) async fn unrecorded_members(
    config: &EngineConfig,
    cluster: &ClusterName,
    replies: &Replies,
) -> Result<BTreeSet<NodeName>, EngineError> {
    if config.providers.existing_hosts().is_none() {
        return Ok(BTreeSet::new());
    }
    let alive: BTreeSet<&str> = views(replies).into_iter().map(|(_, view)| view.alive.as_str()).collect();
    let mut members: BTreeSet<NodeName> =
        alive.into_iter().flat_map(names).filter_map(|name| name.parse().ok()).collect();
    for record in config.store.nodes(cluster).await.map_err(EngineError::store("read the cluster's nodes"))? {
        members.remove(&record.name);
    }
    if !members.is_empty() {
        let events = config.store.events(cluster, EVENTS_MAX).await.map_err(EngineError::store("read the events"))?;
        for event in events.iter().filter(|event| event.at + FORGOTTEN_WITHIN > Timestamp::now()) {
            if let EventBody::Phase { node, .. } | EventBody::Decided { node, .. } = &event.body {
                members.remove(node);
            }
        }
    }
    Ok(members)
}

impl Engine {
    pub(crate) fn unknown_run(
        &self,
        cluster: &ClusterName,
        replies: &Replies,
    ) -> Result<Option<NewerOwner>, EngineError> {
        NewerOwner::by_run(&*self.config.store, cluster, replies).map_err(EngineError::store("read the earlier runs"))
    }
}
