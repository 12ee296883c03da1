//! Keeps services running while a plan replaces all their nodes: one node of each keeps its machine until the others are ready.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_engine::{Refused, Rounds, ServiceUpdates};
use muster_failover::{Catalog, Definition, base_name};
use muster_plan::{Plan, Verb};
use muster_types::{NodeName, Phase};

use super::resolve::Nodes;
use super::rollout_updates::RolloutUpdates;
use super::{Absence, ServiceClient, losses, vacate};
use crate::context::Context;
use crate::file::ClusterFile;

/// The nodes that are replaced after all others.
#[derive(Default, Clone)]
pub(crate) struct LastRound {
    pub(crate) nodes: Vec<NodeName>,
    /// The services that run on them meanwhile, by their names in the file.
    pub(super) services: BTreeSet<String>,
}

impl ServiceClient<'_> {
    /// Edited services are left out, since their old definitions may not work on the new machines.
    pub(super) fn last_round(
        &self,
        plan: &Plan,
        nodes: &Nodes<'_>,
        edits: &BTreeMap<String, Option<Definition>>,
    ) -> LastRound {
        let (mut last, table, lost) = (LastRound::default(), self.table(), losses(plan));
        let Ok(catalog) = self.draft_without(&BTreeSet::new()) else { return last };
        let mut planned = catalog.clone();
        for (name, service) in &mut planned.services {
            nodes.place(name, service);
        }
        let actions = || plan.actions().iter().filter(|action| !action.extra);
        let ready = self.records.iter().filter(|it| it.phase == Phase::Ready && !lost.contains(&it.name));
        let ready: Vec<&NodeName> =
            ready.map(|it| &it.name).filter(|it| self.answers.contains_key(it.as_str())).collect();
        // For each service in `last`, the nodes that get ready for it in the first round.
        let mut successors: Vec<BTreeSet<&NodeName>> = Vec::new();
        for (name, assignment) in table.assigned.iter().filter(|(name, it)| it.ready && !edits.contains_key(*name)) {
            let service = base_name(name);
            if ready.iter().any(|node| may_run(&catalog, service, node)) {
                continue;
            }
            let own = actions().find(|action| action.verb == Verb::Replace && action.node.as_str() == assignment.node);
            // The table may still name a node that has just failed, and the handover would wait for it.
            let own = own.filter(|_| self.answers.contains_key(&assignment.node));
            let shared = last.nodes.iter().find(|node| may_run(&catalog, service, node));
            let Some(kept) = shared.or(own.map(|action| &action.node)).cloned() else { continue };
            let changed = actions().filter(|action| !matches!(action.verb, Verb::Keep | Verb::Remove));
            let first = changed.map(|action| &action.node).filter(|node| **node != kept && !last.nodes.contains(node));
            let first: BTreeSet<&NodeName> = first.filter(|node| may_run(&planned, service, node)).collect();
            if successors.iter().chain([&first]).all(|all| all.iter().any(|node| **node != kept)) {
                for all in &mut successors {
                    all.remove(&kept);
                }
                successors.push(first);
                last.services.insert(service.to_owned());
                if !last.nodes.contains(&kept) {
                    last.nodes.push(kept);
                }
            }
        }
        last
    }
}

/// Whether a node may run a service or one of its copies, together with its group.
fn may_run(catalog: &Catalog, service: &str, node: &NodeName) -> bool {
    let is_allowed = |entry: &String| catalog.group_of(entry).all(|(_, it)| it.allowed.contains(node.as_str()));
    catalog.nodes.get(node.as_str()).is_none_or(|entry| !entry.drained) && catalog.entries_of(service).any(is_allowed)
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
