//! Leaves nodes as they are if the plan was refused, or if their removal depends on a rollout that has failed.

use muster_plan::Verb;
use muster_plan::rollout::Stage;
use muster_types::Phase;

use crate::node::context::NodeRun;
use crate::node::trial;
use crate::run::fault::Fault;
use crate::run::outcome::NodeOutcome;

const HINT: &str = "correct the file or the node, then run `muster up` again";

/// The result of a node that a refused plan must not change. `before`: its phase at the start of the run.
pub(crate) async fn hold_change(node: &mut NodeRun<'_>, before: Phase) -> Option<NodeOutcome> {
    let plan = &node.run.rollout.plan;
    let refusing = plan.refusals.keys().next().filter(|_| plan.held.contains(node.name()))?;
    let unchanged = node.stay_unchanged(before, refusing).await;
    let Some(reason) = plan.refusals.get(node.name()) else {
        let reason = format!("not changed: {refusing} refuses the plan");
        return Some(NodeOutcome { reason, hint: HINT.to_owned(), ..unchanged });
    };

    let fault = Fault::new(reason, HINT);
    node.emit_failure(&fault).await;
    Some(NodeOutcome { verb: Verb::Keep, ..node.outcome(Phase::Failed, fault) })
}

/// Waits for the rollout. Returns the node's result if it must not be removed.
pub(crate) async fn hold_removal(node: &mut NodeRun<'_>) -> Option<NodeOutcome> {
    let run = node.run;
    let plan = &run.rollout.plan;
    if !plan.removals.contains(node.name()) {
        return None;
    }

    run.emitter.phase(node.name(), Phase::Planned, "the end of the rollout", "").await;
    let is_revoked = end_access(node).await;
    if run.rollout.wait_for_stage(|stage| matches!(stage, Stage::Succeeded | Stage::Failed)).await == Stage::Succeeded {
        return None;
    }

    let is_refused = !plan.refusals.is_empty();
    if !is_revoked && (is_refused || run.rollout.plan.edits.values().any(|edit| edit.revocation.is_some())) {
        let name = node.name();
        let message = format!("it may still give access that the edit ends; `muster node stop {name}` prevents that");
        run.emitter.warn(Some(name), message).await;
    }

    let cause = if is_refused { "the plan was refused" } else { "the rollout has not succeeded" };
    let reason = format!("not removed: {cause}");
    if run.rollout.failed().is_none() {
        node.leftovers.push(format!("{} was {reason}", node.name()));
    }
    run.emitter.phase(node.name(), node.record.phase, "", &reason).await;
    Some(NodeOutcome { verb: Verb::Keep, ..node.outcome(node.record.phase, Fault::new(reason, "")) })
}

/// The file has no document for a node that leaves, so it gets the revocation of its group. Returns whether it has.
async fn end_access(node: &NodeRun<'_>) -> bool {
    let run = node.run;
    let revocation = run.rollout.plan.edits.iter().find_map(|(other, edit)| {
        edit.revocation.as_ref().filter(|_| run.state.group_of.get(other) == Some(&node.action.group))
    });
    let Some(revocation) = revocation else { return false };
    trial::revoke(node, revocation).await.is_some_and(|problems| problems.is_empty())
}
