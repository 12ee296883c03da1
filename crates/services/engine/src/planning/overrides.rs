//! Holds operators' settings that are not in the cluster file: numbers of nodes, and which surplus nodes are removed first.

use std::collections::{BTreeMap, BTreeSet};

use muster_store::ClusterRecord;
use muster_types::{GroupName, NodeName};

use crate::planning::extent::Extent;
use crate::planning::term::WantedExpiry;

/// Recorded with the first step of the run that applies them, so that a later run chooses the same nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Overrides {
    /// The number of nodes in groups, within the ranges of the file.
    pub scaled: BTreeMap<GroupName, u32>,
    /// The nodes that are removed first if their group has too many.
    pub leaving: BTreeSet<NodeName>,
    /// The nodes that groups are to have. Only their number is recorded.
    pub chosen: BTreeMap<GroupName, BTreeSet<NodeName>>,
    /// Counts from the run that applies it; `None` does not change the cluster's expiry.
    pub lifetime: Option<WantedExpiry>,
    pub extent: Extent,
}

impl Overrides {
    /// Merges the settings of this run into those of earlier runs.
    pub(crate) fn of(record: Option<&ClusterRecord>, now: &Self) -> Self {
        let mut all =
            Self { lifetime: now.lifetime, extent: now.extent, chosen: now.chosen.clone(), ..Self::default() };
        if let Some(record) = record {
            all.scaled.clone_from(&record.scaled);
            all.leaving.clone_from(&record.leaving);
        }
        all.scaled.extend(now.scaled.clone());
        for (group, nodes) in &now.chosen {
            all.scaled.insert(group.clone(), u32::try_from(nodes.len()).unwrap_or(u32::MAX));
        }
        all.leaving.extend(now.leaving.clone());
        all
    }

    /// The existing nodes without the surplus nodes that were selected for removal, or those that were chosen for the group.
    pub(crate) fn staying(
        &self,
        mut existing: BTreeMap<GroupName, BTreeSet<NodeName>>,
    ) -> BTreeMap<GroupName, BTreeSet<NodeName>> {
        for (group, nodes) in &mut existing {
            let Some(wanted) = self.scaled.get(group) else { continue };
            let surplus = nodes.len().saturating_sub(usize::try_from(*wanted).unwrap_or(usize::MAX));
            let mut chosen: Vec<NodeName> = nodes.intersection(&self.leaving).cloned().collect();
            chosen.sort_by_key(|node| std::cmp::Reverse(node.index()));
            for node in chosen.into_iter().take(surplus) {
                nodes.remove(&node);
            }
        }
        existing.extend(self.chosen.clone());
        existing
    }

    /// Drops selected nodes that are kept after all, or no longer exist.
    pub(crate) fn settle(&mut self, there: impl Fn(&NodeName) -> bool, desired: &BTreeSet<&NodeName>) {
        self.leaving.retain(|node| there(node) && !desired.contains(node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selected_nodes_are_removed_but_only_surplus_ones() {
        let group = GroupName::new("web").unwrap();
        let node = |index| NodeName::of(&group, index).unwrap();
        let existing = BTreeMap::from([(group.clone(), (1..=4).map(node).collect::<BTreeSet<_>>())]);
        let overrides = |wanted, leaving: &[u32]| Overrides {
            scaled: BTreeMap::from([(group.clone(), wanted)]),
            leaving: leaving.iter().copied().map(node).collect(),
            ..Overrides::default()
        };
        let staying = |overrides: Overrides| -> Vec<u32> {
            overrides.staying(existing.clone())[&group].iter().filter_map(NodeName::index).collect()
        };
        assert_eq!(staying(overrides(3, &[2])), [1, 3, 4]);
        assert_eq!(staying(overrides(3, &[1, 2])), [1, 3, 4]);
        assert_eq!(staying(overrides(4, &[2])), [1, 2, 3, 4]);
        assert_eq!(staying(Overrides { scaled: BTreeMap::new(), ..overrides(1, &[2]) }), [1, 2, 3, 4]);
        let chosen = BTreeMap::from([(group.clone(), [2, 3, 7].map(node).into())]);
        assert_eq!(staying(Overrides { chosen, ..overrides(3, &[2]) }), [2, 3, 7]);
        let mut left = overrides(3, &[2, 3, 9]);
        left.settle(|name| *name != node(9), &BTreeSet::from([&node(3)]));
        assert_eq!(left.leaving, BTreeSet::from([node(2)]));
    }
}
