//! Keeps services running while a plan replaces all their nodes: one node of each keeps its machine until the others are ready.

use std::collections::BTreeSet;

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_engine::{Refused, Rounds, ServiceUpdates};
use muster_failover::base_name;
use muster_failover::operator::{Edits, NodeChanges};
use muster_plan::{Plan, Verb};
use muster_types::NodeName;

use super::resolve::Nodes;
use super::rollout_updates::RolloutUpdates;
use super::{Absence, ServiceClient, losses, vacate};
use crate::context::Context;
use crate::open::ClusterFile;

/// The nodes that are replaced after all others.
#[derive(Default, Clone)]
pub(crate) struct LastRound {
    pub(crate) nodes: Vec<NodeName>,
    /// The services that run on them meanwhile, by their names in the file.
    pub(super) services: BTreeSet<String>,
}

impl ServiceClient<'_> {
    pub(super) fn last_round(&self, plan: &Plan, nodes: &Nodes<'_>, edits: &Edits) -> LastRound {
        let Ok(current) = self.draft_without(&BTreeSet::new()) else { return LastRound::default() };
        let mut planned = current.clone();
        for (name, service) in &mut planned.services {
            nodes.place(name, service);
        }

        let lost = losses(plan);
        let nodes_with = |is_meant: fn(Verb) -> bool| -> BTreeSet<String> {
            let actions = plan.actions().iter().filter(|action| !action.extra && is_meant(action.verb));
            actions.map(|action| action.node.to_string()).collect()
        };
        let changes = NodeChanges {
            lost: lost.iter().map(ToString::to_string).collect(),
            replaced: nodes_with(|verb| verb == Verb::Replace),
            changed: nodes_with(|verb| !matches!(verb, Verb::Keep | Verb::Remove)),
        };
        let last = self.survey().last_round(&current, &planned, &changes, edits);
        let nodes = last.nodes.iter().filter_map(|name| lost.iter().find(|node| node.as_str() == name));
        LastRound { nodes: nodes.cloned().collect(), services: last.services }
    }
}

/// Moves the services from the nodes of the last round to the new machines.
pub(crate) struct Handover<'a> {
    pub(crate) last: LastRound,
    pub(crate) updates: RolloutUpdates<'a>,
    pub(super) cluster: &'a ClusterFile,
    pub(super) context: &'a Context,
}

impl Handover<'_> {
    async fn run(&self, nodes: &[NodeName]) -> Result<(), Failure> {
        let ClusterFile { compiled, opened } = self.cluster;
        let mut client = ServiceClient::change_all(opened, self.context).await?;
        client.refresh(compiled).await?;
        let entries = client.draft()?.services.into_keys();
        let entries = entries.filter(|entry| self.last.services.contains(base_name(entry))).collect();
        client.wait_until_running(&entries, &BTreeSet::new()).await?;
        // It holds the lock of the catalog.
        drop(client);
        vacate(&opened.name, nodes, Absence::Removal, self.context).await
    }
}

#[async_trait]
impl Rounds for Handover<'_> {
    fn service_updates(&self) -> Option<&dyn ServiceUpdates> {
        if self.updates.entries.is_empty() { None } else { Some(&self.updates) }
    }

    async fn prepare(&self, nodes: &[NodeName]) -> Result<(), Refused> {
        Box::pin(self.run(nodes)).await.map_err(|failure| Refused {
            reason: failure.message(),
            hint: "see `muster service status`; repair or stop the service, then run the command again".to_owned(),
        })
    }
}
