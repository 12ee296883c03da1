//! Ends the rollout of a run: the changed nodes either keep the edit, or return to their former configuration.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use muster_api::TrialOrder;
use muster_plan::Verb;
use muster_plan::rollout::{ChangedNode, Event, Order, RevertResult};
use muster_store::NodeRecord;
use muster_types::{NodeName, Phase, fold};

use super::objections;
use super::restore::{Changed, Restoration, restore, save};
use crate::compile::HookKind;
use crate::planning::rollout::notices::access_warnings;
use crate::planning::rollout::{GuardedChange, RolloutPlan};
use crate::rollout::Driver;
use crate::run::RunContext;
use crate::run::outcome::{NodeOutcome, StoppedRollout};
use crate::run::trial_agent::TrialAgent;
use crate::{DesiredState, EngineError};

const CONTACTS_MAX: usize = 3;

type Restorations = BTreeMap<NodeName, Restoration>;

/// Returns `None` unless the rollout has stopped, in which case it also corrects the results of the nodes.
pub(crate) async fn finish(
    context: RunContext<'_>,
    desired_state: &dyn DesiredState,
    outcomes: &mut [NodeOutcome],
) -> Result<Option<StoppedRollout>, EngineError> {
    let RunContext { config, hold, rollout, .. } = context;
    if !rollout.plan.is_final {
        return Ok(None);
    }
    let mut records =
        config.store.nodes(hold.cluster()).await.map_err(EngineError::store("read the cluster's nodes"))?;
    records.retain(|record| config.policy.asks_for(&record.name) || rollout.plan.edits.contains_key(&record.name));
    records.sort_by_key(|record| (record.phase == Phase::Ready, record.name.index()));

    if let Some(node) = failed_late(rollout, outcomes) {
        rollout.tell(&node, Event::FailedForAll);
    }
    let restorations = Box::pin(end_trials(context, desired_state, &records)).await?;
    let Some(failed) = rollout.failed() else {
        warn_of_skipped_nodes(context, &restorations, outcomes).await;
        return Ok(None);
    };

    let mut stopped = StoppedRollout {
        failed,
        restored: Vec::new(),
        still_failing: Vec::new(),
        not_restored: BTreeMap::new(),
        unchanged: Vec::new(),
    };
    for outcome in outcomes {
        let restoration = restorations.get(&outcome.name);
        account(&rollout.plan, &mut stopped, outcome, restoration);
    }
    stopped.not_restored.values_mut().for_each(|reason| context.emitter.redactor.clean(reason));
    warn_of_unrestored_nodes(context, &stopped).await;
    for warning in access_warnings(&rollout.plan) {
        context.emitter.warn(None, warning).await;
    }
    Ok(Some(stopped))
}

/// Carries out the last orders of the rollout.
async fn end_trials(
    context: RunContext<'_>,
    desired_state: &dyn DesiredState,
    records: &[NodeRecord],
) -> Result<Restorations, EngineError> {
    let rollout = context.rollout;
    let mut results = Restorations::new();
    if rollout.failed().is_some() {
        let objections = Box::pin(objections::find(context, records)).await;
        results.extend(objections.into_iter().map(|(node, reason)| (node, Restoration::Refused(reason))));
    }

    let mut changed = Vec::new();
    for record in records.iter().filter(|record| !results.contains_key(&record.name)) {
        changed.extend(record.trial.as_ref().map(|trial| ChangedNode {
            node: record.name.clone(),
            group: record.group.clone(),
            works: record.phase == Phase::Ready,
            is_pending: trial.is_pending,
        }));
    }
    let by_name: BTreeMap<&NodeName, &NodeRecord> = records.iter().map(|record| (&record.name, record)).collect();

    let mut orders = rollout.update(|machine| machine.end(&changed));
    while !orders.is_empty() {
        let mut work = Vec::new();
        for (node, order) in std::mem::take(&mut orders) {
            let record = by_name[&node];
            let others = records.iter().rev().filter(|other| other.name != node);
            let changed = Changed {
                record: record.clone(),
                confirm_within: desired_state.rollout(&record.group).confirm_within,
                contacts: others.filter_map(|other| other.addresses.first().copied()).take(CONTACTS_MAX).collect(),
            };
            work.push(async move {
                let restoration = Box::pin(carry_out(context, changed, &order)).await?;
                Ok::<_, EngineError>((node, order, restoration))
            });
        }

        let done: Vec<_> = stream::iter(work).buffer_unordered(context.config.limits.agents_max).try_collect().await?;
        for (node, order, restoration) in done {
            let Some(restoration) = restoration else { continue };
            if order == Order::Revert {
                let result = match restoration {
                    Restoration::Healthy => RevertResult::Healthy,
                    Restoration::Refused(_) => RevertResult::Refused,
                    Restoration::Failed(_) => RevertResult::Failed,
                };
                orders.extend(rollout.update(|machine| machine.handle(&node, Event::Reverted(result))));
            }
            results.insert(node, restoration);
        }
    }
    Ok(results)
}

/// `None` for a node that keeps an edit which has succeeded.
async fn carry_out(
    context: RunContext<'_>,
    changed: Changed,
    order: &Order,
) -> Result<Option<Restoration>, EngineError> {
    match order {
        Order::Revert => restore(context, &changed).await.map(Some),
        Order::Hold(other) => Ok(Some(Restoration::Refused(format!("it works, and {other} could not be restored")))),
        Order::KeepRepair => {
            close(context, changed.record).await?;
            Ok(Some(Restoration::Refused("it works with the edit, and did not work before".to_owned())))
        }
        Order::Close => close(context, changed.record).await.map(|()| None),
        Order::Revoke | Order::LogIn | Order::Apply | Order::Check { .. } | Order::Confirm { .. } => {
            unreachable!("the tasks of the nodes have ended")
        }
    }
}

async fn warn_of_skipped_nodes(context: RunContext<'_>, restorations: &Restorations, outcomes: &mut [NodeOutcome]) {
    for outcome in outcomes {
        if !context.rollout.read(|machine| machine.is_skipped(&outcome.name)) {
            continue;
        }
        let state = match restorations.get(&outcome.name) {
            Some(Restoration::Failed(reason) | Restoration::Refused(reason)) => format!("it is not restored: {reason}"),
            Some(Restoration::Healthy) | None => "it keeps what it had".to_owned(),
        };
        context.emitter.warn(Some(&outcome.name), format!("the rollback has skipped it; {state}")).await;
        outcome.hint = format!("repair {}, then run `muster rollback` again", outcome.name);
    }
}

async fn warn_of_unrestored_nodes(context: RunContext<'_>, stopped: &StoppedRollout) {
    let mut by_reason: BTreeMap<String, Vec<NodeName>> = BTreeMap::new();
    for (node, reason) in &stopped.not_restored {
        by_reason.entry(reason.clone()).or_default().push(node.clone());
    }
    for (reason, nodes) in by_reason {
        context.emitter.warn(None, format!("{} not restored: {reason}", fold(&nodes))).await;
    }
}

/// A node that has failed after its batch, or on which the check of the whole cluster has failed.
fn failed_late(rollout: &Driver, outcomes: &[NodeOutcome]) -> Option<NodeName> {
    let stops = |outcome: &&NodeOutcome| {
        if outcome.step.as_deref() == Some(HookKind::ClusterHealth.as_str()) {
            return rollout.plan.groups.iter().any(|rules| rules.group == outcome.group && !rules.batches.is_empty());
        }
        outcome.phase == Phase::Failed && rollout.read(|machine| machine.is_decisive(&outcome.name))
    };
    outcomes.iter().find(stops).map(|outcome| outcome.name.clone())
}

async fn close(context: RunContext<'_>, mut record: NodeRecord) -> Result<(), EngineError> {
    record.trial = None;
    save(context, &mut record).await?;
    if let Some(&address) = record.addresses.first() {
        let agent =
            TrialAgent { config: context.config, generation: context.hold.check()?, node: &record.name, address };
        // Otherwise the next trial replaces the saved configuration.
        agent.order(TrialOrder::Close).await.ok();
    }
    Ok(())
}

/// Adds a node to the summary, and makes its result say where it has ended.
fn account(
    rollout: &RolloutPlan,
    stopped: &mut StoppedRollout,
    outcome: &mut NodeOutcome,
    restoration: Option<&Restoration>,
) {
    let name = outcome.name.clone();
    let has_failed = outcome.phase == Phase::Failed;
    let was_skipped = outcome.verb == Verb::Keep || outcome.phase == Phase::Planned;
    let is_new = matches!(outcome.verb, Verb::Create | Verb::Replace) && !was_skipped;
    let is_unguarded = rollout.unguarded.contains(&name);

    let reason: &str = match restoration {
        Some(Restoration::Healthy) => {
            if !has_failed {
                outcome.verb = Verb::Keep;
                outcome.reason = format!("restored: the edit has failed on {}", stopped.failed);
            }
            "correct the file, then run `muster up` again".clone_into(&mut outcome.hint);
            let was_failing = rollout.edits.get(&name).is_some_and(GuardedChange::was_failing);
            stopped.still_failing.extend(was_failing.then(|| name.clone()));
            return stopped.restored.push(name);
        }
        Some(Restoration::Failed(reason)) if !has_failed => {
            outcome.phase = Phase::Failed;
            outcome.reason.clone_from(reason);
            outcome.hint = format!("see `muster explain {name}`");
            reason
        }
        Some(Restoration::Failed(reason) | Restoration::Refused(reason)) => reason,
        None if is_new => "its machine is new",
        None if is_unguarded && !was_skipped => "it has changed without a rollout",
        None if is_unguarded || rollout.edits.contains_key(&name) => {
            if !has_failed {
                outcome.hint.clear();
            }
            return stopped.unchanged.push(name);
        }
        None => return,
    };
    stopped.not_restored.insert(name, reason.to_owned());
}
