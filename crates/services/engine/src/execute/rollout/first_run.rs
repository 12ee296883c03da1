//! Carries out the orders for an existing host that gets its first document.
//!
//! Its trial ends before its health checks, so a host that merely fails stays for inspection. No record notes the trial: the
//! host has no recorded document until it is confirmed, so the next run puts it on trial again.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::FutureExt as _;
use muster_api::{StepOutcome, TrialOrder, TrialStage, TrialTerms};
use muster_cloudinit::{Document, Execution, Step, StepKind};
use muster_plan::rollout::{Event, Order};
use muster_types::{DataStage, MachineId, NodeName, Phase};
use tokio::time::{Instant, sleep, timeout};

use crate::agents::link::AgentLink;
use crate::inspect::foreign_data::host_of;
use crate::node::change::Change;
use crate::node::context::NodeRun;
use crate::node::trial::{self, agent_of, confirmation, login};
use crate::node::turns;
use crate::run::Run;
use crate::run::fault::{Fault, Stop};
use crate::run::retry::Tries;

/// How often a host is asked for its step within the time after which that counts as stalled.
const LOOKS: u32 = 3;
const LOGIN_PAUSE: Duration = Duration::from_secs(1);

pub(in crate::execute) fn is_due(node: &NodeRun<'_>) -> bool {
    node.record.document_hash.is_none()
        && node.desired.and_then(host_of).is_some()
        && node.run.desired_state.rollout(&node.action.group).is_on
}

/// Returns when the host keeps its document, and its health checks may begin.
pub(in crate::execute) async fn apply(node: &mut NodeRun<'_>, change: &mut Change<'_>) -> Result<(), Stop> {
    let (rollout, name) = (node.run.rollout, node.name());
    // `on_failure` may have replaced a machine that was on trial.
    node.trial.send_replace(None);
    let can_log_in = Box::pin(could_log_in(node)).await?;
    // Copies of replicated data start together, and a restore may need the host that has the backups.
    let needs_others = node.is_restored || node.run.resuming.contains(&node.action.group) || is_needed_founder(node);

    let added = Event::Added { can_log_in, needs_others };
    if let Order::Hold(failed) = ask(node, added, "a new log-in to the host that goes first").await {
        node.tries = Tries::new(None);
        let hint = format!("correct what has locked you out of {failed}, then run `muster up` again");
        return Err(Fault::new(format!("not changed: the same change has failed on {failed}"), hint).into());
    }

    let mut terms = TrialTerms { is_first: true, ..trial::terms(node, can_log_in).await };
    // A revert gives back only the owner's key. Finding out which one that is takes two log-ins.
    if change.rendered.document.steps.iter().filter_map(Step::file).any(|path| path.contains("authorized_keys")) {
        terms.login = trial::owner_login(node).await;
    }
    trial::begin(node, &*change.link, terms).await?;

    let (link, document) = (node.link()?, change.rendered.document.clone());
    let machine = node.record.machine.clone().filter(|_| can_log_in);
    let watching = Box::pin(report_stall(node.run, name, &*link, &document, machine.as_ref()));
    let applied = tokio::select! {
        biased;
        applied = Box::pin(change.apply(node)) => applied,
        // It never ends, and only asks.
        never = watching => match never {},
    };
    if matches!(applied, Err(Stop::Run(_))) {
        return applied;
    }

    let logs_in = rollout.tell(name, Event::Applied) == Some(Order::Confirm { logs_in: true });
    let reboots = document.steps.iter().any(|step| matches!(step.kind, StepKind::PowerState(_)));
    // Also without a trial, since the other hosts depend on the result.
    match Box::pin(confirmation::confirm_trial(node, logs_in, reboots)).await {
        Ok(()) => {}
        Err(Stop::Node(fault)) => return Err(Box::pin(revert(node, *fault, logs_in)).await),
        Err(stop) => return Err(stop),
    }
    Box::pin(close(node)).await?;
    if applied.is_ok() {
        ask(node, Event::Confirmed, "the steps of the other hosts").await;
    } else {
        rollout.tell(name, Event::Incomplete);
    }
    applied
}

/// Whether the other hosts of its group may begin before it, and then wait for the data that it founds.
fn is_needed_founder(node: &NodeRun<'_>) -> bool {
    !turns::is_in_quorum(node) && node.record.data.claims.values().any(|claim| claim.stage == DataStage::Founding)
}

/// Tells the rollout of a step that may be waiting for another host, unless the earlier steps have ended the log-in to `machine`.
async fn report_stall(
    run: &Run<'_>,
    node: &NodeName,
    link: &(dyn AgentLink + 'static),
    document: &Document,
    machine: Option<&MachineId>,
) -> Infallible {
    let limits = &run.config.limits;
    let may_wait =
        |id: &String| document.step(id).is_some_and(|step| !matches!(step.execution(), Execution::PackageManager(_)));
    let (mut step, mut since) = (None, Instant::now());
    while step.is_none() || since.elapsed() < limits.silence {
        sleep(limits.silence / LOOKS).await;
        let Ok(Ok(status)) = timeout(limits.list, link.status()).await else { continue };
        let steps = status.config.into_iter().flat_map(|config| config.steps);
        let running = steps.filter(|it| it.outcome == StepOutcome::Running).map(|it| it.id).find(may_wait);
        if running != step {
            (step, since) = (running, Instant::now());
        }
    }
    if login::log_in_to(run, machine).await.is_ok() {
        run.rollout.tell(node, Event::Stalled);
    }
    std::future::pending().await
}

/// Reports the wait, if there is one.
async fn ask(node: &mut NodeRun<'_>, event: Event, waiting_for: &str) -> Order {
    let (rollout, name) = (node.run.rollout, node.name());
    let mut answer = std::pin::pin!(rollout.ask(name, event));
    if let Some(order) = answer.as_mut().now_or_never() {
        return order;
    }
    node.enter(Phase::Configuring, waiting_for).await;
    let order = answer.await;
    node.enter(Phase::Configuring, "").await;
    order
}

/// Whether a new log-in works without the document. The open trial of a killed run may have locked the owner out already.
async fn could_log_in(node: &mut NodeRun<'_>) -> Result<bool, Stop> {
    if !node.creation.is_new {
        let stage = agent_of(node)?.insist(TrialOrder::Extend, node.run.config.limits.reach).await;
        if matches!(stage, Ok(TrialStage::Open | TrialStage::Reverting) | Err(_)) {
            return Ok(true);
        }
    }
    let _slot = node.run.early_login_slots.acquire().await;
    // Without it the host has no protection, so one failure is not enough.
    if login::probe(node).await.is_ok() {
        return Ok(true);
    }
    sleep(LOGIN_PAUSE).await;
    let Err(cause) = login::probe(node).await else { return Ok(true) };
    let message = format!("no new log-in works, so only its agent confirms its first configuration: {cause}");
    node.run.emitter.warn(Some(node.name()), message).await;
    Ok(false)
}

/// No later revert must find the host's former state, and take back all that it has got since.
async fn close(node: &NodeRun<'_>) -> Result<(), Stop> {
    // Otherwise the next trial replaces it.
    agent_of(node)?.insist(TrialOrder::Close, node.run.config.limits.list).await.ok();
    Ok(())
}

/// Adds to the fault where the host has ended.
async fn revert(node: &mut NodeRun<'_>, fault: Fault, logs_in: bool) -> Stop {
    node.tries = Tries::new(None);
    node.trial.send_replace(None);
    let order = node.run.rollout.tell(node.name(), Event::LockedOut);
    let (Some(Order::Revert), Ok(agent)) = (order, agent_of(node)) else { return fault.into() };

    node.enter(Phase::Configuring, "the return to what it had before").await;
    let silence_max = trial::confirm_within(node) + node.run.config.limits.list;
    let result = match agent.insist(TrialOrder::Revert, silence_max).await {
        Ok(TrialStage::Reverted) if logs_in && login::probe_after_revert(node).await.is_err() => {
            format!("it has reverted, but still admits no log-in: repair it with `muster exec {}`", node.name())
        }
        Ok(TrialStage::Reverted) => "it has returned to what it had before".to_owned(),
        Ok(TrialStage::Absent) => {
            format!("it has no complete configuration to return to: repair it with `muster exec {}`", node.name())
        }
        Ok(TrialStage::Refused(reason) | TrialStage::Failed(reason)) => format!("it is not restored: {reason}"),
        Ok(_) => "its revert has not ended in time".to_owned(),
        Err(error) => format!("it should revert by itself, but its agent does not answer: {error}"),
    };
    Fault { reason: format!("{}; {result}", fault.reason), ..fault }.into()
}
