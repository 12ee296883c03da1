//! Offers the steps that a run takes on one node, from its planned action until it is ready, removed, or failed with a reason.

mod certificates;
pub(crate) mod change;
pub(crate) mod checks;
pub(crate) mod configure;
mod content;
pub(crate) mod context;
pub(crate) mod data;
pub(crate) mod drain;
pub(crate) mod endings;
pub(crate) mod from_owner;
pub(crate) mod join;
pub(crate) mod machine;
pub(crate) mod outcome;
pub(crate) mod owner_tasks;
pub(crate) mod reconfigure;
mod restore;
pub(crate) mod trial;
pub(crate) mod turns;
pub(crate) mod volumes;

use std::time::Duration;

use muster_plan::Verb;
use muster_store::IntentAction;
use muster_types::{Phase, Timestamp};

use crate::EngineError;
use crate::node::checks::gate;
use crate::node::context::NodeRun;
use crate::node::drain::Reason;
use crate::planning::wording::ways_around;
use crate::run::fault::{Fault, Stop};
use crate::run::outcome::NodeOutcome;

/// Comes before all other steps: records whether the node is protected, and removes its surplus machines.
pub(crate) async fn begin(node: &mut NodeRun<'_>) -> Result<(), EngineError> {
    data::update_protection(node).await?;
    for extra in std::mem::take(&mut node.extras) {
        let Some(machine) = &extra.machine else { continue };
        match machine::removal::remove_machine(node, machine).await {
            Ok(intent) => node.finish_unrelated(&intent).await?,
            Err(Stop::Run(error)) => return Err(*error),
            Err(Stop::Node(fault)) => {
                let message = format!("machine {machine} of {} was not removed: {}", node.name(), fault.reason);
                node.run.emitter.warn(Some(node.name()), message.clone()).await;
                node.leftovers.push(message);
            }
        }
    }
    Ok(())
}

/// Whether there is nothing to do for it now, nor later in this run.
pub(crate) fn is_kept(node: &NodeRun<'_>) -> bool {
    let run_state = &node.run.state;
    let follows = run_state.is_moving() && run_state.follows_at(node.name()).is_some();
    node.action.verb == Verb::Keep && node.extras.is_empty() && !follows
}

pub(crate) fn keep(node: &NodeRun<'_>) -> NodeOutcome {
    if !node.run.config.policy.asks_for(node.name()) {
        // It will get no address in this run, so no other node should wait for one.
        node.run.state.drop_member(node.name());
    }
    node.run.state.end(node.name(), Ok(()));
    node.outcome_as_asked()
}

/// Updates the record of a kept node if its facts, or the differences of its machine from the file, have changed.
pub(crate) async fn update_facts(node: &mut NodeRun<'_>) -> Result<(), EngineError> {
    let said = node.run.state.facts(node.name()).filter(|said| node.record.facts.as_ref() != Some(said));
    let outdated = node.action.spared.clone().unwrap_or_default();
    let asked = node.run.config.policy.asks_for(node.name());
    data::update_protection(node).await?;
    let has_new_claims = data::update_claims(node);
    let has_new_vars = asked && gate::record_vars(node);
    let has_new_survey = asked && owner_tasks::record_survey(node);
    if said.is_none()
        && !has_new_claims
        && !has_new_vars
        && !has_new_survey
        && (!asked || node.record.reason == outdated)
    {
        return Ok(());
    }
    node.record.facts = said.or(node.record.facts.take());
    if asked {
        node.record.reason = outdated;
    }
    node.save().await
}

/// Returns the node's result if it is not removed.
pub(crate) async fn remove_or_fail(node: &mut NodeRun<'_>) -> Result<Option<NodeOutcome>, EngineError> {
    match machine::removal::remove(node).await {
        Ok(()) => Ok(None),
        Err(Stop::Run(error)) => Err(*error),
        Err(Stop::Node(fault)) => {
            node.leftovers.push(format!("{} was not removed: {}", node.name(), fault.reason));
            node.emit_failure(&fault).await;
            Ok(Some(node.outcome(Phase::Failed, *fault)))
        }
    }
}

/// The next attempt by the failure policy of its group; `None`: the node is left as it is, for inspection.
pub(crate) async fn try_again(node: &mut NodeRun<'_>, fault: &Fault) -> Option<Verb> {
    if node.record.is_upgrading {
        return None;
    }
    // The machine that the plan assigned to it may exist without being recorded yet.
    let has_machine = node.record.machine.is_some() || node.machine.is_some();
    let is_running = node.is_running();
    let verb = node.tries.after(has_machine, is_running)?;
    node.creation.may_have_machine |= fault.uncertain;
    let message = format!("{}; trying again ({})", fault.reason, verb.as_str());
    node.run.emitter.warn(Some(node.name()), message).await;
    tokio::time::sleep(node.tries.pause(&node.run.config.limits)).await;
    Some(verb)
}

/// The steps before the configuration: the node gets its machine, joins, and gets what its document needs.
pub(crate) async fn set_up(node: &mut NodeRun<'_>, verb: Verb) -> Result<(), Stop> {
    if matches!(verb, Verb::Create | Verb::Replace) {
        machine::image::build_image(node).await?;
    }
    use_assigned_machine(node, verb);
    // An intent of the last attempt is open, like one of an earlier run.
    node.open.extend(node.intent.take());
    if verb == Verb::Create {
        Box::pin(drain::run_left_hook(node, Reason::Lost)).await?;
        machine::choose_token(node).await?;
    }
    complete_open_intents(node, verb).await?;
    match verb {
        Verb::Replace => {
            drain::drain(node, Reason::Replace).await?;
            machine::removal::remove_for_replacement(node).await?;
            machine::create(node).await?;
        }
        Verb::Create => machine::create(node).await?,
        Verb::Start => machine::start(node).await?,
        Verb::Configure | Verb::Keep | Verb::Remove => machine::use_existing(node).await?,
    }
    join::join(node).await?;
    Box::pin(crate::node::endings::provide(node)).await?;
    Box::pin(volumes::provide_volumes(node)).await?;
    reconfigure::wait_until_listed(node).await?;
    Box::pin(data::claim_data(node)).await?;
    Box::pin(crate::node::certificates::provide(node)).await
}

/// The steps after the configuration has passed its checks.
pub(crate) async fn put_into_service(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    Box::pin(owner_tasks::run_owner_tasks(node)).await?;
    Box::pin(drain::repeat_drains(node)).await?;
    drain::resume(node).await
}

/// Uses the machine that the plan has assigned to the node, whatever the record says.
fn use_assigned_machine(node: &mut NodeRun<'_>, verb: Verb) {
    let (Some(machine), Some(desired)) = (&node.machine, node.desired) else { return };
    if matches!(verb, Verb::Start | Verb::Configure) {
        node.record.machine = Some(machine.id.clone());
        node.record.token = machine.token.clone();
        node.record.addresses.clone_from(&machine.addresses);
    }
    if node.record.machine_hash.is_empty() {
        node.record.machine_hash.clone_from(&desired.machine_hash);
    }
}

/// Completes open intents of earlier runs that this run does not continue.
async fn complete_open_intents(node: &mut NodeRun<'_>, verb: Verb) -> Result<(), Stop> {
    if verb != Verb::Create {
        machine::unlisted::undo_unseen_creates(node).await?;
    }
    let mut begun = std::mem::take(&mut node.open).into_iter();
    while let Some(intent) = begun.next() {
        let goes_on = match intent.action {
            IntentAction::Create => verb == Verb::Create && intent.id == node.record.token,
            IntentAction::Remove => verb == Verb::Replace && intent.machine == node.action.machine,
            IntentAction::Start => verb == Verb::Start,
            IntentAction::Configure => verb == Verb::Configure,
            IntentAction::Stop | IntentAction::Reboot => false,
        };
        if goes_on {
            node.open.push(intent);
            continue;
        }
        let ended = match intent.action {
            IntentAction::Create => machine::unlisted::undo_create(node, &intent).await,
            _ => node.finish(&intent).await.map_err(Stop::from),
        };
        if let Err(stop) = ended {
            // The next attempt starts with it again.
            node.open.push(intent);
            node.open.extend(begun);
            return Err(stop);
        }
    }
    Ok(())
}

pub(crate) async fn stay_planned(node: &mut NodeRun<'_>, reason: String) -> Result<NodeOutcome, EngineError> {
    // An existing node stays as it was.
    if node.record.machine.is_none() {
        node.record.phase = Phase::Planned;
        node.record.since = Timestamp::now();
        node.record.reason = node.run.emitter.redactor.cleaned(&reason);
        node.save().await?;
    }
    node.run.emitter.phase(node.name(), Phase::Planned, "", &reason).await;
    node.run.state.end(node.name(), Err("it was not started".to_owned()));
    // It is expected to have no address, so there is no warning.
    node.run.state.drop_member(node.name());
    let hint = "repair the failed nodes; the next `muster up` continues from here";
    Ok(node.outcome(Phase::Planned, Fault::new(reason, hint)))
}

pub(crate) async fn fail(node: &mut NodeRun<'_>, mut fault: Fault) -> Result<NodeOutcome, EngineError> {
    // The machine is queried again, since its state from before the failure does not explain it.
    if let Some(remark) = node.machine_problem(Duration::ZERO).await.filter(|remark| !fault.reason.contains(remark)) {
        fault.reason = format!("{}; its machine: {remark}", fault.reason);
    }
    if let Some(ways) =
        node.machine.as_ref().and_then(|machine| ways_around(&node.record.cluster, node.name(), machine))
    {
        fault.hint = format!("{}; {ways}", fault.hint);
    }
    let is_create = node.intent.as_ref().is_some_and(|intent| intent.action == IntentAction::Create);
    if fault.uncertain || is_create && node.creation.may_have_machine {
        node.intent = None;
    }
    // A node that was being removed still has to be resumed.
    let phase = if node.leaving { Phase::Draining } else { Phase::Failed };
    node.write_end(phase, &fault.reason).await?;
    node.emit_failure(&fault).await;
    node.run.state.end(node.name(), Err(fault.reason.clone()));
    node.run.seeds.leave(node.name());
    drop_member(node).await;
    Ok(node.outcome(Phase::Failed, fault))
}

/// A node that could not be created is left out of the configuration of others.
async fn drop_member(node: &NodeRun<'_>) {
    if node.run.state.drop_member(node.name()) {
        let message = format!("{} has no address; the other nodes are configured without it", node.name());
        node.run.emitter.warn(Some(node.name()), message).await;
    }
}
