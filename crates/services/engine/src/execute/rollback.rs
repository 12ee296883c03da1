//! Rolls a group back: when one of its nodes fails, only the nodes that the run has added to the group are removed again.

use std::collections::{BTreeMap, BTreeSet};

use muster_plan::{Action, Plan, Policy, Verb};
use muster_spec::OnFailure;
use muster_types::{GroupName, NodeName, Phase};

use crate::engine::events::Emitter;
use crate::execute::results::Parts;
use crate::inspect::observe::has_volumes;
use crate::inspect::protection::is_protected;
use crate::planning::prepared::Prepared;
use crate::planning::rolled_back::RolledBack;
use crate::run::outcome::NodeOutcome;

/// The nodes that a run adds to groups with the policy `rollback`, and the previous sizes of the groups.
pub(crate) struct Added {
    pub(crate) groups: BTreeMap<GroupName, BTreeSet<NodeName>>,
    pub(crate) scaled_before: BTreeMap<GroupName, u32>,
}

impl Added {
    pub(crate) fn by(prepared: &Prepared) -> Self {
        let rolls_back = prepared.desired.iter().filter(|node| node.on_failure == OnFailure::Rollback);
        let rolls_back: BTreeSet<&GroupName> = rolls_back.map(|node| &node.group).collect();
        let mut groups: BTreeMap<GroupName, BTreeSet<NodeName>> = BTreeMap::new();
        let actions =
            prepared.plan.actions().iter().filter(|action| !action.extra && rolls_back.contains(&action.group));
        for action in actions.filter(|action| is_new(prepared, action)) {
            groups.entry(action.group.clone()).or_default().insert(action.node.clone());
        }
        let record = prepared.observation.cluster.as_ref();
        Self { groups, scaled_before: record.map(|record| record.scaled.clone()).unwrap_or_default() }
    }

    /// Determines from the failures of the run what has to be rolled back; `None`: nothing.
    pub(crate) fn after(self, parts: &Parts) -> Option<RolledBack> {
        let failed = parts.nodes.iter().filter(|node| node.phase == Phase::Failed && node.verb != Verb::Remove);
        let mut because: BTreeMap<GroupName, NodeName> = BTreeMap::new();
        for node in failed.filter(|node| self.groups.contains_key(&node.group)) {
            because.entry(node.group.clone()).or_insert_with(|| node.name.clone());
        }
        let groups: BTreeSet<GroupName> = because.keys().cloned().collect();
        let nodes: BTreeSet<NodeName> =
            self.groups.into_iter().filter(|(group, _)| groups.contains(group)).flat_map(|(_, nodes)| nodes).collect();
        let begun = |node: &NodeOutcome| nodes.contains(&node.name) && node.phase != Phase::Planned;
        let is_any = parts.nodes.iter().any(begun);
        is_any.then_some(RolledBack { nodes, groups, scaled_before: self.scaled_before, because })
    }
}

/// Whether the node was never ready; an earlier run may have started to create it. Of the configuration of an
/// adopted node, only the hash may be known.
fn is_new(prepared: &Prepared, action: &Action) -> bool {
    let record = prepared.observation.records.get(&action.node);
    match action.verb {
        Verb::Create => record.is_none_or(|record| record.document_hash.is_none()),
        Verb::Configure | Verb::Start | Verb::Replace => record.is_some_and(|record| {
            // A protected machine of an earlier run may have got data since.
            let mut desired = prepared.desired.iter().filter(|node| node.name == action.node);
            record.document_hash.is_none() && !has_volumes(record) && !desired.any(|node| is_protected(record, node))
        }),
        Verb::Keep | Verb::Remove => false,
    }
}

impl RolledBack {
    pub(crate) async fn emit(&self, emitter: &Emitter) {
        for (group, node) in &self.because {
            let names: Vec<&str> = self.nodes.iter().map(NodeName::as_str).collect();
            let message = format!(
                "{node} failed, so group {group} is rolled back: removing the nodes that this run has added ({})",
                names.join(", ")
            );
            emitter.warn(Some(node), message).await;
        }
    }

    /// A policy that selects only these nodes.
    pub(crate) fn policy(&self) -> Policy {
        // Nodes that this run has added contain no earlier data.
        let allow_destroy = self.nodes.clone();
        Policy { only: Some(self.nodes.clone()), allow_destroy, ..Policy::default() }
    }

    /// Whether a plan destroys only nodes that the run has added, or whose removal was approved.
    pub(crate) fn covers(&self, plan: &Plan, approved: &Plan) -> bool {
        plan.destroys_beyond(approved).iter().all(|action| self.nodes.contains(&action.node))
    }

    /// Merges the results: each removed node is reported as rolled back, with the reason of its own failure, if any.
    pub(crate) fn account(&self, first: Parts, second: Parts) -> Parts {
        let mut still: BTreeMap<NodeName, NodeOutcome> =
            second.nodes.into_iter().map(|node| (node.name.clone(), node)).collect();
        let mut nodes = Vec::new();
        for node in first.nodes {
            let left = still.remove(&node.name).filter(|node| node.verb != Verb::Keep);
            nodes.push(if self.nodes.contains(&node.name) { self.undone(node, left) } else { left.unwrap_or(node) });
        }
        let removed = second.removed.into_iter().filter(|node| !self.nodes.contains(node));
        Parts {
            nodes,
            removed: first.removed.into_iter().chain(removed).collect(),
            leftovers: first.leftovers.into_iter().chain(second.leftovers).collect(),
            interrupted: second.interrupted,
            has_moved: false,
        }
    }

    fn undone(&self, node: NodeOutcome, left: Option<NodeOutcome>) -> NodeOutcome {
        if let Some(left) = left {
            let reason = if node.reason.is_empty() { String::new() } else { format!("{}; ", node.reason) };
            return NodeOutcome { reason: format!("{reason}its rollback failed: {}", left.reason), ..left };
        }
        if node.phase == Phase::Failed {
            let reason = format!("{}; what this run added was rolled back", node.reason);
            let hint = "its machine was removed; correct the file, then run `muster up` again".to_owned();
            return NodeOutcome { reason, hint, machine: None, ..node };
        }
        let failed = self.because.get(&node.group).map(NodeName::as_str).unwrap_or_default();
        NodeOutcome {
            phase: Phase::Planned,
            reason: format!("rolled back, because {failed} failed"),
            hint: format!("fix the problem that {failed} reports, then run `muster up` again"),
            verb: if node.machine.is_some() { Verb::Remove } else { node.verb },
            machine: None,
            addresses: Vec::new(),
            ..node
        }
    }
}
