//! Lets the nodes of one round of a run wait for the batches before theirs.

use std::collections::{BTreeMap, BTreeSet};

use muster_plan::{Plan, Verb};
use muster_types::{GroupName, NodeName, fold};
use tokio::sync::watch;

use super::state::Rollout;

pub(crate) struct Batch {
    nodes: Vec<NodeName>,
    /// The nodes as a node set.
    pub(crate) name: String,
    /// The nodes that are not ready yet, have not failed, and were not skipped.
    unfinished: watch::Sender<BTreeSet<NodeName>>,
}

impl Batch {
    fn new(nodes: Vec<NodeName>) -> Self {
        Self { name: fold(&nodes), unfinished: watch::Sender::new(nodes.iter().cloned().collect()), nodes }
    }
}

/// Returns when all nodes of these batches have finished.
pub(crate) async fn wait_for(batches: &[Batch]) {
    // The last one usually ends last, so a node is woken only once.
    for batch in batches.iter().rev() {
        // The sender belongs to the batch, so it is never closed here.
        drop(batch.unfinished.subscribe().wait_for(BTreeSet::is_empty).await);
    }
}

#[derive(Default)]
pub(crate) struct Batches {
    groups: BTreeMap<GroupName, Vec<Batch>>,
    /// The group of each node, and the index of its batch.
    places: BTreeMap<NodeName, (GroupName, usize)>,
    /// The groups in which a node waits for its batch before it gets a new machine, and so a new address.
    pub(crate) replacing: BTreeSet<GroupName>,
    /// Whether the batches have succeeded, once that is known.
    success: watch::Sender<Option<bool>>,
}

impl Batches {
    /// If the round leaves nodes out, later ones move up: the first batch must not become larger.
    pub(crate) fn new(rollout: &Rollout, round: &Plan) -> Self {
        let changed =
            round.actions().iter().filter(|action| !action.extra && !action.follows && action.verb != Verb::Keep);
        let verbs: BTreeMap<&NodeName, Verb> = changed.map(|action| (&action.node, action.verb)).collect();

        let mut all = Self::default();
        for planned in &rollout.groups {
            let mut due = planned
                .batches
                .concat()
                .into_iter()
                .filter(|node| verbs.contains_key(node) && rollout.due(node).is_some());
            let batches: Vec<Vec<NodeName>> =
                planned.batches.iter().map(|batch| due.by_ref().take(batch.len()).collect()).collect();
            if batches.iter().skip(1).flatten().any(|node| verbs[node] == Verb::Replace) {
                all.replacing.insert(planned.group.clone());
            }
            for (index, batch) in batches.iter().enumerate() {
                all.places.extend(batch.iter().map(|node| (node.clone(), (planned.group.clone(), index))));
            }
            all.groups.insert(planned.group.clone(), batches.into_iter().map(Batch::new).collect());
        }
        all
    }

    /// The batches that come before the node's own.
    pub(crate) fn before(&self, group: &GroupName, node: &NodeName) -> &[Batch] {
        let batches = self.groups.get(group).map(Vec::as_slice).unwrap_or_default();
        &batches[..self.places.get(node).filter(|(own, _)| own == group).map_or(0, |(_, index)| *index)]
    }

    pub(crate) async fn wait_for_all(&self) {
        for batches in self.groups.values() {
            wait_for(batches).await;
        }
    }

    pub(crate) fn nodes(&self) -> Vec<NodeName> {
        self.groups.values().flatten().flat_map(|batch| &batch.nodes).cloned().collect()
    }

    pub(crate) fn conclude(&self, has_succeeded: bool) {
        self.success.send_replace(Some(has_succeeded));
    }

    /// Waits for `conclude`.
    pub(crate) async fn has_succeeded(&self) -> bool {
        self.success.subscribe().wait_for(Option::is_some).await.is_ok_and(|success| *success == Some(true))
    }

    pub(crate) fn end(&self, node: &NodeName) {
        let Some((group, index)) = self.places.get(node) else { return };
        // Only the end of a batch wakes the nodes that wait.
        let batch = &self.groups[group][*index];
        batch.unfinished.send_if_modified(|unfinished| unfinished.remove(node) && unfinished.is_empty());
    }
}
