//! Checks the nodes of a round again after its last batch, before anything is removed that a revert would need.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, stream};
use muster_plan::rollout::{Event, Rollout, Stage};
use muster_store::NodeRecord;
use muster_types::{NodeName, Phase};

use crate::inspect::health_checks::wait_for_checks;
use crate::node::checks::watch;
use crate::rollout::ServiceUpdates;
use crate::run::Run;
use crate::run::outcome::NodeOutcome;

/// Runs beside the tasks of the nodes. `records` are those at the start of the round.
pub(crate) async fn run(run: &Run<'_>, records: &BTreeMap<NodeName, NodeRecord>, updates: Option<&dyn ServiceUpdates>) {
    let rollout = run.rollout;
    let Stage::FinalCheck(first) = rollout.wait_for_stage(|stage| *stage != Stage::Batches).await else { return };

    if let Some(updates) = updates {
        run.state.settled(&records.keys().cloned().collect()).await;
        if let Err(reason) = updates.apply().await {
            rollout.tell(&first, Event::FailedForAll);
            rollout.late_failures.lock().insert(first, reason);
        }
    }
    // After a change of addresses, the next round configures and checks the nodes that use them.
    if rollout.failed().is_none() && !run.state.has_moved() {
        check_again(run, records).await;
    }
    rollout.update(Rollout::end_final_check);
}

/// The node's record stays ready, since nothing may be wrong with the node itself.
pub(crate) fn report_late_failure(run: &Run<'_>, outcomes: &mut [NodeOutcome]) {
    let late_failures = run.rollout.late_failures.lock();
    for outcome in outcomes {
        let Some(reason) = late_failures.get(&outcome.name).cloned() else { continue };
        outcome.phase = Phase::Failed;
        outcome.reason = reason;
        "correct the file, then run `muster up` again".clone_into(&mut outcome.hint);
    }
}

/// Asks the changed nodes, and the unchanged ones that need them.
async fn check_again(run: &Run<'_>, records: &BTreeMap<NodeName, NodeRecord>) {
    let mut changed = run.rollout.units.lock().clone();
    changed.retain(|node, _| run.rollout.due(node).is_none() && !run.drained.contains(&node));
    let mut work = Vec::new();
    for node in run.rollout.plan.dependents.iter().chain(changed.keys()) {
        let units = changed.get(node);
        work.push(async move {
            let rendered = run.state.with_members(|members| run.desired_state.render(node, members)).ok()?;
            run.config.links.disconnect(node);
            let checks = wait_for_checks(run.config, records.get(node)?, &rendered.checks, rendered.outside.as_ref());
            let mut failing = Box::pin(checks).await;
            if let Some(units) = units {
                let link = run.config.links.node(node, *records.get(node)?.addresses.first()?);
                failing.extend(watch::sample(&*link).await.and_then(|now| watch::failure(units, &now)));
            }
            (!failing.is_empty()).then(|| (node.clone(), failing.join("; ")))
        });
    }

    // Each failure takes the whole timeout of a check, and one is enough to stop.
    let mut results = stream::iter(work).buffer_unordered(run.config.limits.agents_max);
    while let Some(result) = results.next().await {
        if let Some((node, checks)) = result {
            let cause = if changed.contains_key(&node) {
                "it has failed after its batch"
            } else {
                "the edit of a group that it needs has made its check fail"
            };
            run.rollout.tell(&node, Event::FailedLater);
            run.rollout.late_failures.lock().insert(node, format!("{cause}: {checks}"));
            if run.rollout.failed().is_some() {
                return;
            }
        }
    }
}
