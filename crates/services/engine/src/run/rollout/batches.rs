//! Lets the nodes of one round of a run wait for the batches before theirs.

use std::collections::{BTreeMap, BTreeSet};

use muster_plan::{Plan, Verb};
use muster_types::{GroupName, NodeName};
use tokio::sync::watch;

use super::state::Rollout;

#[derive(Default)]
pub(crate) struct Batches {
    groups: BTreeMap<GroupName, Vec<Vec<NodeName>>>,
    /// The group of each node, and the index of its batch.
    places: BTreeMap<NodeName, (GroupName, usize)>,
    /// The groups in which a node waits for its batch before it gets a new machine, and so a new address.
    pub(crate) replacing: BTreeSet<GroupName>,
    /// The nodes that are ready, have failed, or were skipped.
    ended: watch::Sender<BTreeSet<NodeName>>,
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
            all.groups.insert(planned.group.clone(), batches);
        }
        all
    }

    /// The batches that come before the node's own.
    pub(crate) fn before(&self, group: &GroupName, node: &NodeName) -> &[Vec<NodeName>] {
        let batches = self.groups.get(group).map(Vec::as_slice).unwrap_or_default();
        &batches[..self.places.get(node).filter(|(own, _)| own == group).map_or(0, |(_, index)| *index)]
    }

    pub(crate) async fn wait_for(&self, batches: &[Vec<NodeName>]) {
        let have_ended = |ended: &BTreeSet<NodeName>| batches.iter().flatten().rev().all(|node| ended.contains(node));
        // The sender belongs to `self`, so it is never closed here.
        drop(self.ended.subscribe().wait_for(have_ended).await);
    }

    pub(crate) fn nodes(&self) -> Vec<NodeName> {
        self.groups.values().flatten().flatten().cloned().collect()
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
        self.ended
            .send_if_modified(|ended| ended.insert(node.clone()) && batch.iter().rev().all(|it| ended.contains(it)));
    }
}
