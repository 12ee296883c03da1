//! Decides which nodes have to be powered off before their services can start elsewhere.

use std::collections::{BTreeMap, BTreeSet};

use super::Survey;
use crate::Catalog;

impl<'a> Survey<'a> {
    /// The nodes that keep a majority from granting the lease of a service with `fencing: power`.
    pub fn nodes_to_fence(self) -> BTreeSet<&'a str> {
        let Some(Catalog { voters, .. }) = self.catalog else { return BTreeSet::new() };
        let answers = voters.members.iter().filter_map(|voter| self.answer_of(voter));
        let connected: Vec<_> = answers.filter(|answer| !answer.is_isolated).collect();
        let Some(spare) = connected.len().checked_sub(voters.majority()) else { return BTreeSet::new() };

        let mut votes: BTreeMap<(&str, &str), usize> = BTreeMap::new();
        let waits = connected.into_iter().flat_map(|answer| &answer.waits);
        for (service, wait) in waits.filter(|(_, wait)| wait.needs_fencing) {
            for node in &wait.nodes {
                *votes.entry((service.as_str(), node.as_str())).or_default() += 1;
            }
        }
        votes.into_iter().filter(|(_, count)| *count > spare).map(|((_, node), _)| node).collect()
    }

    /// Whether services keep running if these nodes are powered off.
    pub fn has_majority_without(self, nodes: &BTreeSet<String>) -> bool {
        self.catalog.is_some_and(|Catalog { voters, .. }| {
            let others = voters.members.iter().filter(|voter| !nodes.contains(&voter.name));
            others.filter_map(|voter| self.answer_of(voter)).count() >= voters.majority()
        })
    }
}
