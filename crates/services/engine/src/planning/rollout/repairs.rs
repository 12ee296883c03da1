//! Finds the nodes that failed before an edit, and the checks by which their repair can still be judged.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use muster_api::{Check, CheckKind};
use muster_plan::Verb;
use muster_plan::rollout::Role;
use muster_store::NodeRecord;
use muster_types::{GroupName, NodeName};

use super::planner::Planner;
use super::{Former, RepairChecks, RolloutPlan};
use crate::inspect::facts::{Reports, agents};
use crate::inspect::health_checks::{CheckInputs, FOR_DECISIONS, diagnose, should_pass, wait_for_checks};
use crate::{DesiredState as _, Prepared};

/// How long a check may fail while the plan is made.
const PLAN_TIMEOUT_MS: u64 = 1000;

impl Planner<'_> {
    /// The plan has run the new checks, which may fail only because they ask for what the edit adds.
    pub(super) async fn failing_before(&self, former: &BTreeMap<NodeName, Former>) -> BTreeSet<NodeName> {
        let Prepared { observation, replies, .. } = self.prepared;
        let has_same_checks = |node: &&NodeName| {
            let both = former.get(*node).zip(self.files.new.render(node, &self.members).ok());
            both.is_some_and(|(former, new)| former.checks == new.checks && former.outside == new.outside)
        };
        let failing = self.prepared.facts.iter().filter(|(_, facts)| !facts.failing.is_empty()).map(|(node, _)| node);
        let (certain, doubtful): (Vec<&NodeName>, Vec<&NodeName>) = failing.partition(has_same_checks);
        let Some(file) = self.files.former else { return BTreeSet::new() };

        let config = &self.engine.config;
        let agents = agents(config, observation);
        let reports = Reports { observation, replies };
        let inputs = CheckInputs { desired_state: file.as_ref(), members: &self.members, reports, agents: &agents };
        let found = diagnose(config, &inputs, &doubtful, FOR_DECISIONS).await;
        found.into_keys().chain(certain.into_iter().cloned()).collect()
    }

    /// Asks the failing nodes which of their checks still pass. Those that get checks also get a batch.
    pub(super) async fn add_repair_checks(&self, rollout: &mut RolloutPlan, failing: &BTreeSet<NodeName>) {
        let Prepared { observation, replies, .. } = self.prepared;
        let mut repairs = Vec::new();
        let mut work = Vec::new();
        for action in self.prepared.actions().iter().filter(|action| action.verb == Verb::Configure) {
            let node = &action.node;
            if rollout.role(node) != Some(Role::Repair) || !self.files.new.rollout(&action.group).is_on {
                continue;
            }
            repairs.push(node);
            if should_pass(node, Reports { observation, replies })
                && let Some(former) = rollout.former.get(node)
                && let Some(planned) = self.prepared.edits.of(node)
            {
                let (record, is_failing) = (&observation.records[node], failing.contains(node));
                let examined = self.examine(record, is_failing, &former.checks, planned.rendered.checks.clone());
                work.push(async move { (node.clone(), examined.await) });
            }
        }
        let found: Vec<_> = stream::iter(work).buffer_unordered(self.engine.config.limits.agents_max).collect().await;
        for (node, checks) in found {
            rollout.edits.entry(node).and_modify(|edit| edit.repair = checks);
        }

        // If no node of a group would get the edit first, the failing ones get it in batches.
        let batched = rollout.edits.values().filter(|edit| edit.has_batch());
        let guarded: BTreeSet<GroupName> = batched.map(|edit| edit.group.clone()).collect();
        for node in repairs.into_iter().filter(|node| replies.get(*node).is_some_and(Result::is_ok)) {
            if let Some(edit) = rollout.edits.get_mut(node).filter(|edit| !guarded.contains(&edit.group)) {
                edit.repair = Some(RepairChecks::default());
            }
        }
    }

    /// `None` if all checks of the node's software fail.
    async fn examine(
        &self,
        record: &NodeRecord,
        is_failing: bool,
        former: &[Check],
        mut expected: Vec<Check>,
    ) -> Option<RepairChecks> {
        let config = &self.engine.config;
        let mut work = Vec::new();
        for check in former.iter().filter(|check| !matches!(check.kind, CheckKind::Ping | CheckKind::Agent)) {
            let brief = [Check { timeout_ms: PLAN_TIMEOUT_MS, ..check.clone() }];
            work.push(async move { (check, wait_for_checks(config, record, &brief, None).await.is_empty()) });
        }

        let (mut passing, count) = (Vec::new(), work.len());
        for (check, passes) in join_all(work).await {
            if passes {
                passing.push(check.clone());
            } else {
                expected.retain(|new| new.kind != check.kind);
            }
        }
        let is_healthy = passing.len() == count && !is_failing;
        (is_healthy || !passing.is_empty()).then_some(RepairChecks { is_healthy, passing, expected })
    }
}
