//! The steps that a rollout adds to the task of a node.

use std::convert::Infallible;
use std::time::Duration;

use muster_api::{OwnerLogin, RevokeRequest, TrialOrder, TrialStage, TrialTerms};
use muster_plan::{Turn, Verb};
use muster_store::{FormerRecord, TrialRecord};
use muster_types::{NodeName, Phase};

use super::agent::TrialAgent;
use super::certificates::{Moment, take_back};
use super::confirmation::{self, Subject, agent_of, log_in};
use super::peers::follow_during;
use super::restore::reset_document;
use super::state::{GuardedChange, OpenTrial, Role};
use crate::inspect::foreign_data::host_of;
use crate::node::context::{NodeRun, Source};
use crate::recovery::missed::revocation::{login_to, send};
use crate::run::Run;
use crate::run::fault::{Fault, Stop};

/// How often a trial is extended within its time.
const EXTENSIONS: u32 = 4;

/// Ends the removed access on a node that has to wait. The end of the run tries again if this fails.
pub(crate) async fn end_access(node: &NodeRun<'_>) {
    let run = node.run;
    let Some(revocation) = run.rollout.due(node.name()).and_then(|edit| edit.revocation.as_ref()) else { return };
    let waits = run.turns.read(|turns| turns.batch_of(node.name())) > 0
        || !node.action.needs.is_empty()
        || run.rollout.safeguards.held.contains(node.name());
    let answers = run.replies.get(node.name()).is_some_and(Result::is_ok);
    let Some(agent) = agent_of(node).ok().filter(|_| waits && answers) else { return };

    let _slot = run.agent_slots.acquire().await;
    let request = RevokeRequest {
        generation: agent.generation,
        document: revocation.document.clone(),
        hash: revocation.hash.clone(),
        login: owner_login(node).await,
    };
    let mut problems = send(run.config, &node.record, &request).await;
    if revocation.needs_steps {
        problems.extend(agent.order(TrialOrder::Restrict).await.err().map(|error| error.to_string()));
    }
    if !problems.is_empty() {
        let message = format!("some removed access lasts until its batch: {}", problems.join("; "));
        run.emitter.warn(Some(node.name()), message).await;
    }
}

pub(crate) async fn wait_for_batch(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let (run, group) = (node.run, &node.action.group);
    let index @ 1.. = run.turns.read(|turns| turns.batch_of(node.name())) else { return Ok(()) };
    let earlier = run.turns.read(|turns| muster_types::fold(&turns.rules().batches[group][index - 1]));
    run.emitter
        .phase(node.name(), Phase::Planned, &format!("batch {} of the rollout, after {earlier}", index + 1), "")
        .await;
    let (name, machine) = (node.name(), node.record.machine.clone());
    follow_during(node, async {
        let mut batch = std::pin::pin!(run.turns.take(Turn::Batch(group.clone(), index)));
        // Neither wait loses its place.
        let slot = tokio::select! {
            biased;
            _ = &mut batch => return,
            slot = run.login_slots.acquire() => slot,
        };
        // A trial has to know whether a log-in works before the change, and the wait is free for that.
        if confirmation::log_in_to(run.config, machine.as_ref()).await.is_ok() {
            run.rollout.progress.lock().logins.insert(name.clone());
        }
        drop(slot);
        batch.await;
    })
    .await
}

/// Runs after all waits, before the first change. The error is the node at which the rollout has stopped.
pub(crate) fn enter(node: &mut NodeRun<'_>) -> Result<(), NodeName> {
    let rollout = node.run.rollout;
    if rollout.due(node.name()).is_none_or(|edit| edit.role == Role::Repair && edit.degraded.is_none()) {
        return Ok(());
    }
    if let Some(failed) = rollout.failed() {
        return Err(failed);
    }
    if node.action.verb == Verb::Replace {
        node.record.trial = Some(Box::new(TrialRecord { is_pending: true, former: None, needs_login: false }));
    }
    Ok(())
}

/// Runs before a document is sent. Returns whether that document is on trial.
pub(crate) async fn begin_trial(node: &mut NodeRun<'_>) -> Result<bool, Stop> {
    if node.source == Source::FormerFile {
        return Ok(false);
    }
    let rollout = node.run.rollout;
    let Some(edit) = rollout.due(node.name()).filter(|_| node.record.document_hash.is_some()) else {
        // `on_failure` may have replaced a machine that was on trial.
        rollout.progress.lock().open.remove(node.name());
        return Ok(false);
    };
    if rollout.open_trial(node.name()).is_some() {
        return Ok(true);
    }

    let terms = Box::new(terms(node, edit).await);
    // An unfinished edit may have locked the owner out already.
    let has_worked = rollout.progress.lock().logins.contains(node.name())
        || node.record.trial.as_ref().is_some_and(|trial| trial.needs_login && trial.is_pending);
    let needs_login = has_worked || log_in(node).await.is_ok();
    let agent = agent_of(node)?;
    let is_open = match agent.insist(TrialOrder::Begin(terms), node.run.config.limits.reach).await {
        Ok(stage) => stage == TrialStage::Open,
        Err(_) if edit.role == Role::Repair => false,
        Err(error) => {
            let hint = "check the node and its disk, then run `muster up` again";
            return Err(Fault::new(format!("it cannot save its configuration for a revert: {error}"), hint).into());
        }
    };
    if is_open {
        rollout.progress.lock().open.insert(node.name().clone(), OpenTrial { address: agent.address, needs_login });
    }

    let record = &mut node.record;
    let former = record.trial.take().and_then(|trial| trial.former).unwrap_or_else(|| FormerRecord {
        document: record.document.clone(),
        document_hash: record.document_hash.clone(),
        data: record.data.clone(),
    });
    record.trial =
        Some(Box::new(TrialRecord { is_pending: edit.role != Role::Repair, former: Some(former), needs_login }));
    node.save().await?;
    Ok(is_open)
}

async fn terms(node: &NodeRun<'_>, edit: &GuardedChange) -> TrialTerms {
    let continues = node.record.trial.as_ref().is_some_and(|trial| trial.former.is_some());
    let access_programs = match node.run.rollout.former.get(node.name()) {
        Some(former) => former.access_programs.clone(),
        None => node.desired.iter().flat_map(|it| &it.recipes.access).map(|access| access.program.clone()).collect(),
    };
    TrialTerms {
        confirm_within_ms: edit.confirm_within.as_millis().try_into().unwrap_or(u64::MAX),
        continues,
        login: if edit.revocation.is_some() || continues { owner_login(node).await } else { OwnerLogin::Unknown },
        obstacle: edit.obstacle.clone(),
        checks: edit.check.iter().cloned().collect(),
        access_programs,
    }
}

async fn owner_login(node: &NodeRun<'_>) -> OwnerLogin {
    login_to(node.run.config, &node.record, node.desired.and_then(host_of)).await
}

/// Tells a node on trial that the owner is alive and reaches it, since checks may take longer than the trial's time.
pub(crate) async fn extend_trial(run: &Run<'_>, node: &NodeName) -> Infallible {
    while let Some(edit) = run.rollout.due(node) {
        tokio::time::sleep(edit.confirm_within / EXTENSIONS).await;
        if let Some(OpenTrial { address, .. }) = run.rollout.open_trial(node) {
            let agent = TrialAgent { config: run.config, generation: run.generation(), node, address };
            // The confirmation reports a node that is cut off.
            agent.order(TrialOrder::Extend).await.ok();
        }
    }
    std::future::pending().await
}

/// Runs after the health checks.
pub(crate) async fn confirm(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let run = node.run;
    let Some((trial, edit)) = run.rollout.open_trial(node.name()).zip(run.rollout.due(node.name())) else {
        return Ok(());
    };
    let reboots = node.action.steps.iter().any(|step| step == "power_state");
    let machine = node.record.machine.as_ref().filter(|_| reboots);
    let boot = machine.map_or(Duration::ZERO, |machine| run.config.providers.of(machine).properties().boot_timeout);

    let limit = edit.confirm_within + run.config.limits.reach + boot;
    confirmation::confirm(node, Subject::Configuration { needs_login: trial.needs_login }, limit).await?;
    run.rollout.progress.lock().open.remove(node.name());
    Ok(())
}

/// Lets the next batch begin, as far as it has waited for this node.
pub(crate) fn pass(node: &NodeRun<'_>) {
    node.run.rollout.progress.lock().passed.insert(node.name().clone());
    node.run.turns.update(|turns| {
        turns.pass(Turn::Rollback(node.action.group.clone()));
        turns.finish(node.name());
    });
}

/// Stops the rollout, and lets the node revert at once. The end of the run collects the result.
pub(crate) async fn fail(node: &mut NodeRun<'_>, fault: &Fault) {
    let rollout = node.run.rollout;
    let Some(edit) = rollout.due(node.name()) else { return };
    let stops = match &edit.degraded {
        Some(degraded) => Box::pin(degraded.has_worsened(node, fault)).await,
        None => edit.role != Role::Repair,
    };
    if stops && rollout.may_skip(node.name()) && has_own_fault(node) {
        rollout.progress.lock().skipped.insert(node.name().clone());
    } else if stops {
        rollout.stop_at(node.name());
    }
    let trial = rollout.progress.lock().open.remove(node.name());
    let (Some(trial), Ok(agent)) = (trial, agent_of(node)) else { return };

    // A repair may need several edits, so it stays unless it has cut the node off.
    // A node that changes together with others waits for their checks.
    let stays = (!stops || rollout.safeguards.is_in_checked_set(node.name()))
        && fault.step.as_deref() != Some("access")
        && (!trial.needs_login || log_in(node).await.is_ok());
    if !stays {
        // The end of the run tries again, and reports an error.
        Box::pin(take_back(node.run.config, rollout, &node.record, Moment::BeforeRevert)).await.ok();
    }
    let order = if stays { TrialOrder::Confirm } else { TrialOrder::Revert };
    if !matches!(agent.order(order).await, Ok(TrialStage::Confirmed | TrialStage::Refused(_))) {
        reset_document(&mut node.record);
    }
}

/// The version of a rollback has worked before. So a failure is the node's own if another node of its group works with that
/// version, or if it is the first one and another node can still try.
fn has_own_fault(node: &NodeRun<'_>) -> bool {
    let (run, group) = (node.run, &node.action.group);
    let turn = Turn::Rollback(group.clone());
    run.turns.update(|turns| turns.fail(turn.clone(), node.name()));
    run.rollout.proven.contains(group)
        || run.turns.read(|turns| {
            let has_others =
                turns.rules().batches.get(group).is_some_and(|batches| batches.iter().flatten().count() > 1);
            turns.has_passed(&turn) || has_others && turns.failure(&turn) == Some(node.name())
        })
}
