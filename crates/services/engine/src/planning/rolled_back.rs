//! Describes the nodes that a rollback of groups removes, for the plan that does so. Pure.

use std::collections::{BTreeMap, BTreeSet};

use muster_types::{GroupName, NodeName};

use crate::inspect::observe::Observation;
use crate::planning::overrides::Overrides;

/// The nodes that are rolled back, and the failed nodes that caused it.
pub(crate) struct RolledBack {
    pub(crate) nodes: BTreeSet<NodeName>,
    pub(crate) groups: BTreeSet<GroupName>,
    pub(crate) scaled_before: BTreeMap<GroupName, u32>,
    pub(crate) because: BTreeMap<GroupName, NodeName>,
}

impl RolledBack {
    /// Restores the previous sizes of the groups.
    pub(crate) fn restore_sizes(&self, overrides: &mut Overrides) {
        overrides.scaled.retain(|group, _| !self.groups.contains(group));
        let before = self.scaled_before.iter().filter(|(group, _)| self.groups.contains(*group));
        overrides.scaled.extend(before.map(|(group, number)| (group.clone(), *number)));
    }

    /// Whether a node exists and is kept.
    pub(crate) fn leaves(&self, node: &NodeName, observation: &Observation) -> bool {
        !self.nodes.contains(node) && observation.machine(node).is_some()
    }
}
