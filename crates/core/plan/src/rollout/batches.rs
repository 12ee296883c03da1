//! Divides the nodes of a group that an edit changes into growing batches.

use std::fmt;

use muster_types::{GroupName, NodeName, fold};
use schemars::JsonSchema;
use serde::Serialize;

/// With this factor, a hundred nodes need five batches.
const GROWTH: usize = 4;
/// How many batches the text of a plan lists; the rest are only counted.
const BATCHES_SHOWN_MAX: usize = 5;

/// The order in which an edit reaches the working nodes of a group.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize)]
pub struct GroupRollout {
    pub group: GroupName,
    /// A batch begins when all nodes of the earlier ones have passed their checks.
    pub batches: Vec<Vec<NodeName>>,
}

impl GroupRollout {
    /// `first` are changed at once, before the `others`.
    pub fn new(group: GroupName, first: Vec<NodeName>, mut others: &[NodeName], batch_max: usize) -> Self {
        let mut batches = Vec::new();
        if !first.is_empty() {
            batches.push(first);
        }

        let mut size = 1;
        while !others.is_empty() {
            let (batch, rest) = others.split_at(size.min(others.len()));
            batches.push(batch.to_vec());
            others = rest;
            size = (size * GROWTH).min(batch_max).max(1);
        }
        Self { group, batches }
    }
}

impl fmt::Display for GroupRollout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown: Vec<String> = self.batches.iter().take(BATCHES_SHOWN_MAX).map(|batch| fold(batch)).collect();
        write!(f, "rollout of {}: {}", self.group, shown.join(", then "))?;
        if self.batches.len() > shown.len() {
            write!(f, ", and so on in {} batches", self.batches.len())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sizes(first: usize, count: u32, batch_max: usize) -> Vec<usize> {
        let group = GroupName::new("web").unwrap();
        let nodes: Vec<NodeName> = (1..=count).map(|index| NodeName::of(&group, index).unwrap()).collect();
        let rollout = GroupRollout::new(group, nodes[..first].to_vec(), &nodes[first..], batch_max);
        assert_eq!(rollout.batches.concat(), nodes);
        rollout.batches.iter().map(Vec::len).collect()
    }

    #[test]
    fn batches_begin_with_one_node_and_grow_to_their_limit() {
        assert_eq!(sizes(0, 100, 50), [1, 4, 16, 50, 29]);
        assert_eq!(sizes(0, 3, 0), [1, 1, 1]);
        assert_eq!(sizes(3, 10, 5), [3, 1, 4, 2]);
    }
}
