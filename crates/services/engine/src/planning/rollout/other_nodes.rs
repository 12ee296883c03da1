//! Decides what a rollout watches and holds back besides the edited nodes. Pure.

use std::collections::{BTreeMap, BTreeSet};

use muster_plan::rollout::Role;
use muster_plan::{Action, Policy, Verb};
use muster_spec::OnFailure;
use muster_types::{GroupName, NodeName, fold};

use super::WatchedService;
use crate::Prepared;
use crate::inspect::facts::Reports;
use crate::inspect::health_checks::should_pass;

impl Prepared {
    /// Makes the failure of one of these services on a changed node stop the rollout.
    pub fn watch_services(&mut self, services: BTreeMap<String, WatchedService>) {
        self.rollout.services = services;
    }

    /// For a plan that updates services only after the rollout: until then, the nodes that use them may fail.
    pub fn ignore_dependents(&mut self) {
        self.rollout.dependents.clear();
    }

    /// Whether nodes refuse the plan, so that it runs only to end access.
    pub fn is_refused(&self) -> bool {
        !self.rollout.refusals.is_empty()
    }

    /// Completes a plan that has its batches.
    pub(super) fn with_other_nodes(mut self, policy: &Policy) -> Self {
        if self.reverts_on_failure() {
            self.rollout.dependents = self.dependents(policy);
            self.rollout.removals = self.removed_machines();
            self.rollout.checked_sets = self.checked_sets();
            self.warnings.extend(self.warning_of_replacements());
        }
        self
    }

    /// Nodes outside a rollout end all removed access only with their whole document.
    pub(crate) fn hold_for_refusals(&mut self, refusals: BTreeMap<NodeName, String>) {
        self.rollout.removals = self.removed_machines();
        self.rollout.held = self.nodes_with(|action| match action.verb {
            Verb::Replace => true,
            Verb::Create => self.reverts_on_failure(),
            Verb::Configure => self.rollout.is_decisive(&action.node),
            Verb::Start | Verb::Keep | Verb::Remove => false,
        });
        self.rollout.refusals = refusals;
    }

    fn nodes_with(&self, is_wanted: impl Fn(&Action) -> bool) -> BTreeSet<NodeName> {
        let actions = self.actions().iter().filter(|action| !action.extra && is_wanted(action));
        actions.map(|action| action.node.clone()).collect()
    }

    fn removed_machines(&self) -> BTreeSet<NodeName> {
        self.nodes_with(|action| action.verb == Verb::Remove && action.machine.is_some())
    }

    fn dependents(&self, policy: &Policy) -> BTreeSet<NodeName> {
        let mut groups = BTreeSet::new();
        let mut needed: Vec<&GroupName> = self.plan.rollouts().iter().map(|planned| &planned.group).collect();
        while let Some(group) = needed.pop() {
            let needing = self.desired.iter().filter(|node| node.needs.contains(group)).map(|node| &node.group);
            needed.extend(needing.filter(|group| groups.insert(*group)));
        }

        let reports = Reports { observation: &self.observation, replies: &self.replies };
        let is_healthy = |node: &NodeName| {
            policy.asks_for(node)
                && should_pass(node, reports)
                && self.facts.get(node).is_some_and(|facts| facts.failing.is_empty())
        };
        self.nodes_with(|action| {
            action.verb == Verb::Keep && groups.contains(&action.group) && is_healthy(&action.node)
        })
    }

    fn checked_sets(&self) -> Vec<BTreeSet<NodeName>> {
        let is_together = |node: &&NodeName| self.rollout.role(node) == Some(Role::Together);
        let mut sets: Vec<BTreeSet<NodeName>> =
            self.together.iter().map(|set| set.nodes.iter().filter(is_together).cloned().collect()).collect();
        sets.retain(|set| set.iter().any(|node| self.rollout.edits[node].check.is_some()));
        sets
    }

    fn warning_of_replacements(&self) -> Option<String> {
        let edited = self.nodes_with(|action| {
            action.verb == Verb::Configure && !action.protected && self.rollout.is_decisive(&action.node)
        });
        let replaced = self.desired.iter().filter(|node| node.on_failure == OnFailure::Replace && !node.keep);
        let nodes: Vec<NodeName> =
            replaced.map(|node| node.name.clone()).filter(|node| edited.contains(node)).collect();
        (!nodes.is_empty()).then(|| {
            format!(
                "a failure on {} cannot be reverted: `on_failure: replace` deletes that machine with its data; \
                 remove this setting to get a revert",
                fold(&nodes)
            )
        })
    }
}
