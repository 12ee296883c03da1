//! Judges the rollout of a round after its last batch, before anything is removed that a revert would need.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, stream};
use muster_store::NodeRecord;
use muster_types::{NodeName, Phase};

use crate::inspect::health_checks::{Failing, wait_for_checks};
use crate::run::Run;
use crate::run::outcome::NodeOutcome;

/// Runs beside the tasks of the nodes. `records` are those at the start of the round.
pub(crate) async fn judge(run: &Run<'_>, records: &BTreeMap<NodeName, NodeRecord>) {
    let rollout = run.rollout;
    let mut nodes = run.batches.nodes();
    nodes.retain(|node| rollout.is_decisive(node));
    run.batches.wait_for(std::slice::from_ref(&nodes)).await;

    let refusing = rollout.safeguards.refusals.keys().next();
    if let Some(node) = refusing.filter(|_| !rollout.groups.is_empty()) {
        rollout.stop_at(node);
    }

    // After a change of addresses, the next round configures and checks the nodes that use them.
    let is_complete = rollout.edits.keys().all(|node| !rollout.is_decisive(node) || rollout.due(node).is_none());
    if is_complete && !nodes.is_empty() && !run.state.has_moved() {
        let failing = failing_dependents(run, records).await;
        if let Some(node) = failing.keys().next() {
            rollout.stop_at(node);
        }
        rollout.progress.lock().failing_dependents = failing;
    }

    let have_passed = nodes.iter().all(|node| rollout.due(node).is_none());
    run.batches.conclude(have_passed && refusing.is_none() && rollout.failed().is_none());
}

/// The records of these nodes stay ready, since nothing is wrong with the nodes themselves.
pub(crate) fn fail_dependents(run: &Run<'_>, outcomes: &mut [NodeOutcome]) {
    let progress = run.rollout.progress.lock();
    for outcome in outcomes {
        let Some(checks) = progress.failing_dependents.get(&outcome.name) else { continue };
        outcome.phase = Phase::Failed;
        outcome.reason = format!("the edit of a group that it needs has made its check fail: {}", checks.join("; "));
        "correct the file, then run `muster up` again".clone_into(&mut outcome.hint);
    }
}

async fn failing_dependents(run: &Run<'_>, records: &BTreeMap<NodeName, NodeRecord>) -> Failing {
    let mut work = Vec::new();
    for node in &run.rollout.safeguards.dependents {
        work.push(async move {
            let rendered = run.state.with_members(|members| run.desired_state.render(node, members)).ok()?;
            let checks = wait_for_checks(run.config, records.get(node)?, &rendered.checks, rendered.outside.as_ref());
            let failing = Box::pin(checks).await;
            (!failing.is_empty()).then(|| (node.clone(), failing))
        });
    }

    // Each failure takes the whole timeout of a check, and one is enough to stop.
    let mut results = stream::iter(work).buffer_unordered(run.config.limits.agents_max);
    while let Some(result) = results.next().await {
        if let Some(failure) = result {
            return Failing::from([failure]);
        }
    }
    Failing::new()
}
