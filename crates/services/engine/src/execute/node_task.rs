//! Takes one node through its steps, in the order that its dependencies and the rollout give.

use muster_plan::Verb;
use muster_plan::rollout::{Event, Role};
use muster_store::TrialRecord;
use muster_types::{GroupName, NodeName, Phase};

use crate::EngineError;
use crate::execute::access;
use crate::execute::rollout::edit::{self, TrialEnd};
use crate::execute::rollout::{first_run, held, peers, together};
use crate::node::change::Change;
use crate::node::checks::services::ServiceWatch;
use crate::node::context::NodeRun;
use crate::node::{self, data, machine, reconfigure, trial, turns};
use crate::run::fault::{Fault, Stop};
use crate::run::outcome::NodeOutcome;

/// The result of a node's task.
#[derive(Debug, Default)]
pub(super) struct NodeResult {
    pub(super) outcome: Option<NodeOutcome>,
    /// The node, if it was removed as planned.
    pub(super) gone: Option<NodeName>,
    pub(super) leftovers: Vec<String>,
}

/// Why a node does not begin.
enum Obstacle {
    /// A group that it needs is not ready, for this reason.
    Needs(String),
    /// The same change has failed on this node.
    FailureOf(NodeName),
}

/// Executes the node's action completely. An error aborts the whole run.
pub(super) async fn run(node: &mut NodeRun<'_>) -> Result<NodeResult, EngineError> {
    Box::pin(node::begin(node)).await?;
    let has_machine = node.machine.is_some() || node.record.machine.is_some() || !node.open.is_empty();
    let outcome = match node.action.verb {
        Verb::Keep => Some(follow_members(node).await?),
        Verb::Configure if node.action.follows => Some(follow_members(node).await?),
        Verb::Remove => match Box::pin(held::hold_removal(node)).await {
            Some(outcome) => Some(outcome),
            None => node::remove_or_fail(node).await?,
        },
        Verb::Create | Verb::Start | Verb::Configure | Verb::Replace => {
            let extending =
                Box::pin(trial::extend(node.run, node.name(), node.trial.subscribe(), trial::confirm_within(node)));
            tokio::select! {
                outcome = become_ready(node) => Some(outcome?),
                // It never ends, and holds no state.
                never = extending => match never {},
            }
        }
    };
    node.run.rollout.tell(node.name(), Event::Ended);
    node.run.state.settle(node.name());
    // A node that never had a machine does not count as removed.
    let gone = (outcome.is_none() && has_machine).then(|| node.name().clone());
    Ok(NodeResult { outcome, gone, leftovers: std::mem::take(&mut node.leftovers) })
}

async fn become_ready(node: &mut NodeRun<'_>) -> Result<NodeOutcome, EngineError> {
    let (rollout, name, before) = (node.run.rollout, node.name(), node.record.phase);
    Box::pin(edit::revoke(node)).await;
    if let Err(stop) = Box::pin(together::prepare(node)).await {
        return Box::pin(give_up(node, before, stop)).await;
    }
    if let Some(outcome) = Box::pin(held::hold_change(node, before)).await {
        return Ok(outcome);
    }

    match Box::pin(wait_for_others(node)).await {
        Ok(None) => {}
        Ok(Some(Obstacle::Needs(reason))) => return node::stay_planned(node, reason).await,
        Ok(Some(Obstacle::FailureOf(failed))) => return Ok(node.stay_unchanged(before, &failed).await),
        Err(stop) => return Box::pin(give_up(node, before, stop)).await,
    }
    let turns = match turns::for_action(node, before).await {
        Ok(turns) => turns,
        Err(failed) => return Ok(node.stay_unchanged(before, &failed).await),
    };
    // The rollout may have stopped while the node waited for its turns.
    if let Err(failed) = edit::may_begin(node).await {
        return Ok(node.stay_unchanged(before, &failed).await);
    }

    let mut verb = node.action.verb;
    let is_edited = rollout.due(name).is_some_and(|edit| edit.role != Role::Repair);
    if is_edited && verb == Verb::Replace {
        node.record.trial = Some(Box::new(TrialRecord { is_pending: true, former: None, needs_login: false }));
    }
    let services = if is_edited && verb == Verb::Configure {
        Box::pin(ServiceWatch::begin(node, &rollout.plan.services)).await
    } else {
        ServiceWatch::default()
    };

    while let Err(stop) = Box::pin(attempt(node, verb)).await {
        let Stop::Node(fault) = &stop else { return Box::pin(give_up(node, before, stop)).await };
        let Some(next) = node::try_again(node, fault).await else {
            let change = turns.change.iter().filter(|_| !rollout.read(|machine| machine.may_skip(name)));
            change.chain(&turns.outage).for_each(|turn| turn.fail(name));
            return Box::pin(give_up(node, before, stop)).await;
        };
        verb = next;
    }
    if let Err(fault) = Box::pin(services.end(node)).await {
        return Box::pin(give_up(node, before, fault.into())).await;
    }

    node.mark_ready().await?;
    rollout.tell(name, Event::Passed);
    drop(turns);
    follow_members(node).await
}

/// Waits for the groups that the node needs, and then for its batch.
async fn wait_for_others(node: &mut NodeRun<'_>) -> Result<Option<Obstacle>, Stop> {
    let (run, action) = (node.run, node.action);
    // All images are built at the start of the run. If one cannot be, the first attempt reports it at once.
    let is_new = matches!(action.verb, Verb::Create | Verb::Replace);
    let needs: &[GroupName] =
        if is_new && Box::pin(machine::image::build_image(node)).await.is_err() { &[] } else { &action.needs };
    let waiting = run.state.unready(needs);
    if !waiting.is_empty() {
        let message: Vec<String> = waiting.iter().map(|group| format!("group {group}")).collect();
        node.enter(Phase::Planned, &message.join(", ")).await;
    }

    if let Err(blocked) = peers::follow_during(node, run.state.ready(needs)).await? {
        return Ok(Some(Obstacle::Needs(blocked.reason)));
    }
    Ok(edit::wait_for_batch(node).await?.map(Obstacle::FailureOf))
}

/// One attempt, from the node's current state until all its checks have passed.
async fn attempt(node: &mut NodeRun<'_>, verb: Verb) -> Result<(), Stop> {
    Box::pin(node::set_up(node, verb)).await?;
    loop {
        let mut change = Box::pin(Change::prepare(node)).await?;
        if first_run::is_due(node) {
            Box::pin(first_run::apply(node, &mut change)).await?;
        } else {
            Box::pin(edit::begin_trial(node, &*change.link)).await?;
            Box::pin(change.apply(node)).await?;
        }
        Box::pin(change.check(node)).await?;
        Box::pin(data::complete_claims(node)).await?;
        Box::pin(access::bring_into_force(node)).await?;
        if Box::pin(edit::end_trial(node)).await? == TrialEnd::Done {
            return Box::pin(node::put_into_service(node)).await;
        }
    }
}

/// A refusal fails the run, but a node that it has left untouched stays ready, so that nothing tries to repair it.
async fn give_up(node: &mut NodeRun<'_>, before: Phase, stop: Stop) -> Result<NodeOutcome, EngineError> {
    let fault: Fault = match stop {
        Stop::Run(error) => return Err(*error),
        Stop::Node(fault) => *fault,
    };
    Box::pin(edit::fail(node, &fault)).await;
    let is_skipped = node.run.rollout.read(|machine| machine.is_skipped(node.name()));
    let stays_ready = fault.is_untouched && before == Phase::Ready;
    if !stays_ready && !is_skipped {
        return node::fail(node, fault).await;
    }

    let (phase, reason) =
        if stays_ready { (Phase::Ready, node.record.reason.clone()) } else { (Phase::Failed, fault.reason.clone()) };
    node.write_end(phase, &reason).await?;
    node.emit_failure(&fault).await;
    if is_skipped {
        // The rollback goes on in the groups that need this one.
        node.run.state.end(node.name(), Ok(()));
        node.run.state.stop_following(node.name(), &fault.reason);
    } else {
        node.run.state.end(node.name(), Err(fault.reason.clone()));
    }
    Ok(node.outcome(Phase::Failed, fault))
}

/// The node is ready; it is reconfigured if members change during the run.
async fn follow_members(node: &mut NodeRun<'_>) -> Result<NodeOutcome, EngineError> {
    node.run.state.end(node.name(), Ok(()));
    node.run.state.follow(node.name());
    node.run.state.settle(node.name());
    let is_held = node.run.rollout.due(node.name()).is_some();
    let mut followed = reconfigure::apply_updates(node, is_held).await;
    loop {
        let fault = match followed {
            Ok(()) => return Ok(node.outcome_as_asked()),
            Err(Stop::Run(error)) => return Err(*error),
            Err(Stop::Node(fault)) => *fault,
        };
        let Some(verb) = node::try_again(node, &fault).await else {
            let phase = if fault.is_untouched { Phase::Ready } else { Phase::Failed };
            node.write_end(phase, &fault.reason).await?;
            node.emit_failure(&fault).await;
            node.run.state.end_late(node.name(), &fault.reason);
            return Ok(node.outcome(Phase::Failed, fault));
        };
        followed = match Box::pin(attempt(node, verb)).await {
            Ok(()) => {
                node.mark_ready().await?;
                reconfigure::apply_updates(node, is_held).await
            }
            Err(stop) => Err(stop),
        };
    }
}
