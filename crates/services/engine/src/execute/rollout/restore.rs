//! Returns one node to its former configuration, waits for its former health checks, and records the result.

use std::net::IpAddr;
use std::time::Duration;

use muster_api::{TrialOrder, TrialStage};
use muster_store::NodeRecord;
use muster_types::{Phase, Timestamp};

use super::certificates::{Moment, take_back};
use crate::EngineError;
use crate::agents::link::Invitation;
use crate::inspect::health_checks::wait_for_checks;
use crate::node::checks::watch::stays_healthy;
use crate::node::trial::reset_document;
use crate::run::RunContext;
use crate::run::trial_agent::TrialAgent;

/// A node that may have to return.
pub(super) struct Changed {
    pub(super) record: NodeRecord,
    pub(super) confirm_within: Duration,
    /// The nodes through which it joins the gossip again.
    pub(super) contacts: Vec<IpAddr>,
}

pub(super) enum Restoration {
    Healthy,
    /// The node keeps the edit, for this reason.
    Refused(String),
    /// The node does not work, for this reason.
    Failed(String),
}

pub(super) async fn restore(context: RunContext<'_>, changed: &Changed) -> Result<Restoration, EngineError> {
    let before = &changed.record;
    let former = before.trial.as_ref().and_then(|trial| trial.former.as_ref());
    let (Some(former), Some(&address)) = (former, before.addresses.first()) else {
        return Ok(Restoration::Refused("its machine was replaced".to_owned()));
    };

    // If the run is killed now, the next one begins with this node.
    let mut record = before.clone();
    reset_document(&mut record);
    record.trial.iter_mut().for_each(|trial| trial.is_pending |= before.phase == Phase::Ready);
    save(context, &mut record).await?;

    let agent = TrialAgent { config: context.config, generation: context.hold.check()?, node: &before.name, address };
    let restoration = revert(context, agent, changed).await;
    match &restoration {
        Restoration::Healthy => {
            record.trial = None;
            record.phase = Phase::Ready;
            record.reason.clear();
            record.failed_in_update = None;
            record.data.claims.extend(former.data.claims.clone());
        }
        Restoration::Refused(_) => record = NodeRecord { revision: record.revision, ..before.clone() },
        Restoration::Failed(reason) => {
            record.phase = Phase::Failed;
            record.reason =
                context.emitter.redactor.cleaned(&format!("it was not restored after a failed edit: {reason}"));
            record.failed_in_update = Some(false);
        }
    }
    record.since = Timestamp::now();
    save(context, &mut record).await?;

    let is_restored = record.trial.is_none();
    let reason = if is_restored { "its former configuration is restored" } else { &record.reason };
    context.emitter.phase(&record.name, record.phase, "", reason).await;
    if is_restored {
        // Otherwise the next trial replaces the saved configuration.
        agent.order(TrialOrder::Close).await.ok();
    }
    Ok(restoration)
}

async fn revert(context: RunContext<'_>, agent: TrialAgent<'_>, changed: &Changed) -> Restoration {
    let RunContext { config, emitter, rollout, .. } = context;
    let plan = &rollout.plan;
    emitter.phase(agent.node, Phase::Configuring, "the return to its former configuration", "").await;
    // A node that is cut off gets them after its revert.
    Box::pin(take_back(config, plan, &changed.record, Moment::BeforeRevert)).await.ok();
    match agent.insist(TrialOrder::Revert, changed.confirm_within + config.limits.list).await {
        Ok(TrialStage::Reverted) => {}
        Ok(TrialStage::Absent) => return Restoration::Refused("it had no complete configuration before".to_owned()),
        Ok(TrialStage::Refused(reason)) => return Restoration::Refused(reason),
        Ok(TrialStage::Failed(reason)) => return Restoration::Failed(format!("in its former configuration, {reason}")),
        Ok(TrialStage::Open | TrialStage::Confirmed | TrialStage::Reverting) => {
            return Restoration::Failed("its revert has not ended in time".to_owned());
        }
        Err(error) => return Restoration::Failed(format!("its agent does not answer: {error}")),
    }

    let Some(former) = plan.former.get(agent.node) else {
        return Restoration::Failed("it has its former configuration, whose health checks are unknown".to_owned());
    };
    if let Err(error) = Box::pin(take_back(config, plan, &changed.record, Moment::AfterRevert)).await {
        return Restoration::Failed(format!("it lacks its former certificates: {error}"));
    }
    if let Some(place) = former.place.clone() {
        let invitation = Invitation { generation: agent.generation, place, contacts: changed.contacts.clone() };
        if let Err(error) = config.links.node(agent.node, agent.address).join(&invitation).await {
            emitter.warn(Some(agent.node), format!("it may lack its former settings of the gossip: {error}")).await;
        }
    }

    emitter.phase(agent.node, Phase::Checking, "its former health checks", "").await;
    let repair = plan.edits.get(agent.node).and_then(|edit| edit.repair.as_ref());
    let checks = repair.map_or(&former.checks, |repair| &repair.passing);
    let outside = former.outside.as_ref().filter(|_| repair.is_none());
    let failing = wait_for_checks(config, &changed.record, checks, outside).await;
    if failing.is_empty() {
        // Where the edit has failed, it may have left something with which the former configuration fails, too.
        let has_failed = changed.record.phase != Phase::Ready || rollout.failed().as_ref() == Some(agent.node);
        let Some(time) = plan.edits.get(agent.node).and_then(|edit| edit.watch).filter(|_| has_failed) else {
            return Restoration::Healthy;
        };
        return match Box::pin(stays_healthy(config, &changed.record, (checks, outside), time)).await {
            Ok(_) => Restoration::Healthy,
            Err(reason) => Restoration::Failed(format!("it has its former configuration, but {reason}")),
        };
    }
    Restoration::Failed(format!("it has its former configuration, but a check fails: {}", failing.join("; ")))
}

pub(super) async fn save(context: RunContext<'_>, record: &mut NodeRecord) -> Result<(), EngineError> {
    let written = context.config.store.put_node(record, context.hold.check()?).await;
    record.revision = written.map_err(EngineError::store("record a node"))?;
    Ok(())
}
