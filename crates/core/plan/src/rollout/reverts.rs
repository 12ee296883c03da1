//! Orders the reverts at the end of a run. A revert restarts services like any change, so working nodes return in batches.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use muster_types::NodeName;

use super::{ChangedNode, GroupRules, Order, Orders, RevertResult, Role, Rules};

#[derive(Debug, Default)]
pub(super) struct Reverts {
    /// The first one is under way.
    batches: VecDeque<Batch>,
    /// The node whose failure holds the working nodes of a group, by the position of that group.
    obstacles: BTreeMap<usize, NodeName>,
}

#[derive(Debug)]
struct Batch {
    nodes: BTreeSet<NodeName>,
    kind: Kind,
}

/// `group` is the position in the rules.
#[derive(Debug, Clone, Copy)]
enum Kind {
    Together,
    Broken { group: usize, is_quorum: bool },
    Working { group: usize },
}

impl Reverts {
    /// The nodes that have changed together come first, then each group after those that it needs.
    pub(super) fn begin(&mut self, rules: &Rules, changed: &[&ChangedNode]) -> Orders {
        let mut orders = Vec::new();
        let mut together: BTreeMap<usize, BTreeSet<NodeName>> = BTreeMap::new();
        let mut batches = Vec::new();
        for (position, group) in rules.groups.iter().enumerate() {
            let (mut broken, mut working) = (BTreeSet::new(), Vec::new());
            for &ChangedNode { node, works, .. } in changed.iter().filter(|changed| changed.group == group.group) {
                match rules.nodes.get(node) {
                    Some(own) if own.role == Role::Together => {
                        together.entry(group.level).or_default().insert(node.clone());
                    }
                    Some(own) if own.was_failing && *works => orders.push((node.clone(), Order::KeepRepair)),
                    _ if *works => working.push(node.clone()),
                    _ => drop(broken.insert(node.clone())),
                }
            }
            batches.extend(batches_of(position, group, broken, &working));
        }

        let together = together.into_values().map(|nodes| Batch { nodes, kind: Kind::Together });
        self.batches = together.chain(batches).filter(|batch| !batch.nodes.is_empty()).collect();
        orders.extend(self.begin_batch());
        orders
    }

    pub(super) fn handle(&mut self, node: &NodeName, result: RevertResult) -> Orders {
        let Some(batch) = self.batches.front_mut() else { return Vec::new() };
        assert!(batch.nodes.remove(node), "only the nodes of the current batch revert");
        let stopped_group = match batch.kind {
            Kind::Broken { group, is_quorum: true } if result != RevertResult::Healthy => Some(group),
            Kind::Working { group } if result == RevertResult::Failed => Some(group),
            _ => None,
        };
        if let Some(group) = stopped_group {
            self.obstacles.entry(group).or_insert_with(|| node.clone());
        }
        if !batch.nodes.is_empty() {
            return Vec::new();
        }
        self.batches.pop_front();
        self.begin_batch()
    }

    /// Holds the batches that must not revert, up to the next one that may.
    fn begin_batch(&mut self) -> Orders {
        let mut orders = Vec::new();
        while let Some(batch) = self.batches.front() {
            let obstacle = match batch.kind {
                Kind::Working { group } => self.obstacles.get(&group),
                Kind::Together | Kind::Broken { .. } => None,
            };
            let order = obstacle.cloned().map_or(Order::Revert, Order::Hold);
            orders.extend(batch.nodes.iter().map(|node| (node.clone(), order.clone())));
            if order == Order::Revert {
                break;
            }
            self.batches.pop_front();
        }
        orders
    }
}

/// The nodes that do not work, then one that does, then the others.
fn batches_of(group: usize, rules: &GroupRules, broken: BTreeSet<NodeName>, working: &[NodeName]) -> Vec<Batch> {
    let mut batches = vec![Batch { nodes: broken, kind: Kind::Broken { group, is_quorum: rules.is_quorum } }];
    let (first, rest) = working.split_at(working.len().min(1));
    for nodes in std::iter::once(first).chain(rest.chunks(rules.batch_max.max(1))) {
        batches.push(Batch { nodes: nodes.iter().cloned().collect(), kind: Kind::Working { group } });
    }
    batches
}
