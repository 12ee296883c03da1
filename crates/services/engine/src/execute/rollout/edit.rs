//! Carries out the orders for a node that gets an edit.

use std::time::Duration;

use muster_api::{ConfigPhase, TrialOrder, TrialStage, TrialTerms};
use muster_plan::Verb;
use muster_plan::rollout::{Event, Failure, Order, Role};
use muster_provider::Login;
use muster_types::{NodeName, Phase, fold};

use super::certificates::{Moment, take_back};
use super::peers::follow_during;
use crate::agents::link::AgentLink;
use crate::inspect::health_checks::wait_for_checks;
use crate::node::checks::watch;
use crate::node::context::NodeRun;
use crate::node::trial::login::{self, log_in, log_in_to};
use crate::node::trial::{self, agent_of, confirmation};
use crate::planning::rollout::{GuardedChange, RepairChecks};
use crate::run::fault::{Fault, Stop};
use crate::run::retry::Tries;

/// How a trial has ended without a failure.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::execute) enum TrialEnd {
    Done,
    /// The node has reverted, but the edit was not to blame.
    ApplyAgain,
}

/// Ends the removed access on a node that has to wait. The end of the run tries again if this fails.
pub(in crate::execute) async fn revoke(node: &NodeRun<'_>) {
    let (rollout, name) = (node.run.rollout, node.name());
    let waits = !node.action.needs.is_empty() || rollout.plan.held.contains(name);
    if rollout.tell(name, Event::Began { waits }) == Some(Order::Revoke)
        && let Some(revocation) = &rollout.plan.edits[name].revocation
        && let Some(problems) = trial::revoke(node, revocation).await
        && !problems.is_empty()
    {
        let message = format!("some removed access lasts until its batch: {}", problems.join("; "));
        node.run.emitter.warn(Some(name), message).await;
    }
}

/// Returns the node at which the rollout has stopped, if that holds this one.
pub(in crate::execute) async fn wait_for_batch(node: &mut NodeRun<'_>) -> Result<Option<NodeName>, Stop> {
    let (run, name) = (node.run, node.name());
    let earlier = run.rollout.read(|machine| machine.batch_of(name).map(|(index, nodes)| (index, fold(nodes))));
    let Some((index, earlier)) = earlier else { return Ok(may_begin(node).await.err()) };
    run.emitter.phase(name, Phase::Planned, &format!("batch {} of the rollout, after {earlier}", index + 1), "").await;

    let machine = node.record.machine.clone();
    let waiting = async {
        let mut order = std::pin::pin!(run.rollout.ask(name, Event::Waiting));
        if run.rollout.tell(name, Event::Preparing) == Some(Order::LogIn) {
            // Neither wait loses its place.
            let _slot = tokio::select! {
                biased;
                order = &mut order => return order,
                slot = run.early_login_slots.acquire() => slot,
            };
            // The wait is free for this log-in. One that fails is tried again just before the change.
            if matches!(log_in_to(run, machine.as_ref()).await, Ok(Login::Complete | Login::SudoWantsPassword)) {
                run.rollout.tell(name, Event::LoginTried { works: true });
            }
        }
        order.await
    };
    Ok(match follow_during(node, Box::pin(waiting)).await? {
        Order::Hold(failed) => Some(failed),
        _ => None,
    })
}

/// The error is the node at which the rollout has stopped.
pub(in crate::execute) async fn may_begin(node: &NodeRun<'_>) -> Result<(), NodeName> {
    match node.run.rollout.ask(node.name(), Event::Waiting).await {
        Order::Hold(failed) => Err(failed),
        _ => Ok(()),
    }
}

/// Runs before the first part of a document is sent over this link.
pub(in crate::execute) async fn begin_trial(
    node: &mut NodeRun<'_>,
    link: &(dyn AgentLink + 'static),
) -> Result<(), Stop> {
    let (rollout, name) = (node.run.rollout, node.name());
    let Some(edit) = rollout.due(name).filter(|_| node.record.document_hash.is_some()) else {
        // `on_failure` may have replaced a machine that was on trial.
        node.trial.send_replace(None);
        return Ok(());
    };
    if node.is_on_trial() {
        return Ok(());
    }

    // Otherwise each edit of plain files would find that defect again, by a series of failed log-ins and a revert.
    let had_defect = node.record.login_defect.is_some() && rollout.read(|machine| machine.may_log_in(name));
    // An unfinished edit may have locked the owner out already.
    if node.record.trial.as_ref().is_some_and(|trial| trial.needs_login && trial.is_pending) {
        rollout.tell(name, Event::LoginTried { works: true });
    } else if rollout.tell(name, Event::Preparing) == Some(Order::LogIn) || had_defect {
        let works = login::probe(node).await.is_ok();
        rollout.tell(name, Event::LoginTried { works });
    }

    let is_repair = edit.role == Role::Repair;
    let terms = terms(node, edit).await;
    match trial::begin(node, link, terms).await {
        Err(Stop::Node(_)) if is_repair => {}
        result => result?,
    }
    let needs_login = rollout.read(|machine| machine.may_log_in(name));
    Ok(trial::record(node, !is_repair, needs_login).await?)
}

async fn terms(node: &NodeRun<'_>, edit: &GuardedChange) -> TrialTerms {
    let (rollout, name) = (node.run.rollout, node.name());
    let mut terms = trial::terms(node, rollout.read(|machine| machine.logs_in_after(name))).await;
    terms.continues = node.record.trial.as_ref().is_some_and(|trial| trial.former.is_some());
    terms.obstacle.clone_from(&edit.obstacle);
    terms.checks.extend(edit.check.clone());
    if let Some(former) = rollout.plan.former.get(name) {
        terms.access_programs.clone_from(&former.access_programs);
    }
    if edit.revocation.is_some() || terms.continues {
        terms.login = trial::owner_login(node).await;
    }
    terms
}

/// Runs after the health checks.
pub(in crate::execute) async fn end_trial(node: &mut NodeRun<'_>) -> Result<TrialEnd, Stop> {
    let (rollout, name) = (node.run.rollout, node.name());
    let Some(edit) = rollout.due(name) else { return Ok(TrialEnd::Done) };

    let is_watched = rollout.tell(name, Event::Applied) == Some(Order::Check { is_watched: true });
    let mut is_conclusive = false;
    if let Some(time) = edit.watch {
        // The checks of nodes that change together may fail until the last of them has changed.
        let has_checks = edit.role != Role::Together;
        let units = Box::pin(watch::watch(node, if is_watched { time } else { Duration::ZERO }, has_checks)).await?;
        // A unit that was broken before says nothing about the edit.
        is_conclusive = !units.values().any(|unit| unit.was_broken);
        if node.action.verb == Verb::Configure && node.record.machine == node.action.machine {
            rollout.units.lock().insert(name.clone(), units);
        }
    }

    let logs_in = rollout.tell(name, Event::Checked { is_conclusive }) == Some(Order::Confirm { logs_in: true });
    if !node.is_on_trial() {
        return Ok(TrialEnd::Done);
    }
    let reboots = node.action.steps.iter().any(|step| step == "power_state");
    let fault = match Box::pin(confirmation::confirm_trial(node, logs_in, reboots)).await {
        Ok(()) => {
            rollout.tell(name, Event::Confirmed);
            return Ok(TrialEnd::Done);
        }
        Err(fault) => fault,
    };
    if rollout.tell(name, Event::LockedOut) == Some(Order::Revert)
        && let Some(works) = Box::pin(log_in_without_edit(node)).await?
        && rollout.tell(name, Event::LoginTried { works }) == Some(Order::Apply)
    {
        let message = "no new log-in works, with or without the edit, so only its agent confirms the edit";
        node.run.emitter.warn(Some(name), message).await;
        return Ok(TrialEnd::ApplyAgain);
    }
    // Neither another try nor another machine would help.
    node.tries = Tries::new(None);
    Err(fault)
}

/// Reverts, and returns whether a log-in works then; `None` if the node has not reverted.
async fn log_in_without_edit(node: &mut NodeRun<'_>) -> Result<Option<bool>, Stop> {
    node.enter(Phase::Checking, "a new log-in with its former configuration").await;
    let stage = agent_of(node)?.insist(TrialOrder::Revert, node.run.config.limits.list).await;
    if stage != Ok(TrialStage::Reverted) {
        return Ok(None);
    }
    node.trial.send_replace(None);
    trial::reset_document(&mut node.record);

    let works = login::probe_after_revert(node).await.is_ok() && node.record.login_defect.is_none();
    if !works {
        // The next trial must not take this one for a lockout of an earlier run.
        node.record.trial.iter_mut().for_each(|trial| trial.needs_login = false);
    }
    Ok(Some(works))
}

/// Tells the rollout of the node's failure, and ends its trial. The end of the run collects the result of a revert.
pub(in crate::execute) async fn fail(node: &mut NodeRun<'_>, fault: &Fault) {
    let (rollout, name) = (node.run.rollout, node.name());
    let Some(edit) = rollout.due(name) else { return };
    let is_worse = match &edit.repair {
        Some(checks) => Box::pin(has_worsened(node, checks, fault)).await,
        None => false,
    };
    let failure = Failure { is_worse, is_of_access: fault.step.as_deref() == Some("access") };
    let mut order = rollout.tell(name, Event::Failed(failure));
    let Some(agent) = agent_of(node).ok().filter(|_| node.is_on_trial()) else { return };

    if order == Some(Order::Confirm { logs_in: true }) && log_in(node).await.is_err() {
        order = rollout.tell(name, Event::LockedOut);
    }
    node.trial.send_replace(None);
    let order = if order == Some(Order::Revert) {
        // The end of the run tries again, and reports an error.
        Box::pin(take_back(node.run.config, &rollout.plan, &node.record, Moment::BeforeRevert)).await.ok();
        TrialOrder::Revert
    } else {
        TrialOrder::Confirm
    };
    if !matches!(agent.order(order).await, Ok(TrialStage::Confirmed | TrialStage::Refused(_))) {
        trial::reset_document(&mut node.record);
    }
}

/// A former check alone proves nothing, since the edit may have moved what it asks for.
async fn has_worsened(node: &NodeRun<'_>, checks: &RepairChecks, fault: &Fault) -> bool {
    if matches!(fault.step.as_deref(), Some("access" | "confirmation" | watch::STEP)) {
        return true;
    }
    let config = node.run.config;
    let Ok(link) = node.link() else { return true };
    let Ok(Ok(status)) = tokio::time::timeout(config.limits.list, link.status()).await else { return true };
    if status.config.is_none_or(|it| it.phase != ConfigPhase::Done) {
        return true;
    }

    let (former, new) = tokio::join!(
        wait_for_checks(config, &node.record, &checks.passing, None),
        wait_for_checks(config, &node.record, &checks.expected, None)
    );
    !former.is_empty() && !new.is_empty()
}
