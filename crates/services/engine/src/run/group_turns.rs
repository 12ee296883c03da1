//! Lets the nodes of a group with `one_at_a_time` take turns, so that only one of them is unavailable at any time.
//!
//! There are two locks, because a node that is replaced waits until its peers are configured without it.

use std::collections::BTreeMap;

use muster_plan::Policy;
use muster_types::{GroupName, NodeName};
use tokio::sync::{Mutex, MutexGuard};

use crate::compile::DesiredNode;

pub(crate) struct GroupTurns {
    groups: BTreeMap<GroupName, Turns>,
    /// Whether `--batch` makes the nodes of all groups wait for turns.
    has_batches: bool,
}

#[derive(Default)]
struct Turns {
    change: Mutex<()>,
    configuration: Mutex<()>,
    /// The first working node that a change has broken.
    failed: parking_lot::Mutex<Option<NodeName>>,
}

/// `None` in groups whose nodes do not take turns.
pub(crate) type GroupTurn<'a> = Option<MutexGuard<'a, ()>>;

impl GroupTurns {
    pub(crate) fn new<'a>(desired: impl Iterator<Item = &'a DesiredNode>, policy: &Policy) -> Self {
        let nodes = desired.filter(|node| node.recipes.one_at_a_time);
        let groups = nodes.map(|node| (node.group.clone(), Turns::default())).collect();
        Self { groups, has_batches: policy.batch.is_some() }
    }

    /// Whether a node of this group may keep others waiting. It must then not wait for their new addresses.
    pub(crate) fn applies_to(&self, group: &GroupName) -> bool {
        self.has_batches || self.is_one_at_a_time(group)
    }

    pub(crate) fn is_one_at_a_time(&self, group: &GroupName) -> bool {
        self.groups.contains_key(group)
    }

    /// Held while a working node is changed, replaced, rebooted or drained, until it is healthy again.
    pub(crate) async fn change(&self, group: &GroupName) -> GroupTurn<'_> {
        Some(self.groups.get(group)?.change.lock().await)
    }

    /// Held while a configuration is applied and checked; its holder waits for no other node.
    pub(crate) async fn configuration(&self, group: &GroupName) -> GroupTurn<'_> {
        Some(self.groups.get(group)?.configuration.lock().await)
    }

    pub(crate) fn fail(&self, group: &GroupName, node: &NodeName) {
        if let Some(turns) = self.groups.get(group) {
            turns.failed.lock().get_or_insert_with(|| node.clone());
        }
    }

    /// The node after whose failure the others are not changed any more.
    pub(crate) fn failed(&self, group: &GroupName) -> Option<NodeName> {
        self.groups.get(group)?.failed.lock().clone()
    }
}
