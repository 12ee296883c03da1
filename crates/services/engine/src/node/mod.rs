//! Processes one node in a run, from its planned action until it is ready, removed, or failed with a reason.

pub(crate) mod checks;
pub(crate) mod configure;
mod content;
pub(crate) mod context;
pub(crate) mod data;
pub(crate) mod drain;
pub(crate) mod executed_commands;
pub(crate) mod external_checks;
pub(crate) mod from_owner;
pub(crate) mod image;
pub(crate) mod join;
pub(crate) mod machine;
pub(crate) mod name_list;
pub(crate) mod outcome;
pub(crate) mod owner_tasks;
pub(crate) mod reconfigure;
pub(crate) mod removal;
pub(crate) mod resize;
pub(crate) mod turns;
pub(crate) mod unlisted;
pub(crate) mod volumes;

use std::time::Duration;

use muster_plan::Verb;
use muster_store::IntentAction;
use muster_types::{GroupName, NodeName, Phase, Timestamp};

use crate::EngineError;
use crate::members::state::Blocked;
use crate::node::context::NodeRun;
use crate::node::drain::Reason;
use crate::planning::change_rules::{gate, phases};
use crate::report::causes::ways_around;
use crate::run::access;
use crate::run::fault::{Fault, Stop};
use crate::run::outcome::NodeOutcome;
use crate::run::rollout::services::ServiceWatch;
use crate::run::rollout::{held, node as rollout, peers};

/// The result of a node's task.
#[derive(Debug, Default)]
pub(crate) struct NodeResult {
    pub(crate) outcome: Option<NodeOutcome>,
    /// The node, if it was removed as planned.
    pub(crate) gone: Option<NodeName>,
    pub(crate) leftovers: Vec<String>,
}

/// Executes the node's action completely. An error aborts the whole run.
pub(crate) async fn run(node: &mut NodeRun<'_>) -> Result<NodeResult, EngineError> {
    data::update_protection(node).await?;
    for extra in std::mem::take(&mut node.extras) {
        let Some(machine) = &extra.machine else { continue };
        match removal::remove_machine(node, machine).await {
            Ok(intent) => node.finish_unrelated(&intent).await?,
            Err(Stop::Run(error)) => return Err(*error),
            Err(Stop::Node(fault)) => {
                let message = format!("machine {machine} of {} was not removed: {}", node.name(), fault.reason);
                node.run.emitter.warn(Some(node.name()), message.clone()).await;
                node.leftovers.push(message);
            }
        }
    }
    let has_machine = node.machine.is_some() || node.record.machine.is_some() || !node.open.is_empty();
    let outcome = match node.action.verb {
        Verb::Keep => Some(follow_members(node).await?),
        Verb::Configure if node.action.follows => Some(follow_members(node).await?),
        Verb::Remove => remove_or_fail(node).await?,
        Verb::Create | Verb::Start | Verb::Configure | Verb::Replace => {
            let extending = Box::pin(rollout::extend_trial(node.run, node.name()));
            tokio::select! {
                outcome = become_ready(node) => Some(outcome?),
                // It never ends, and holds no state.
                never = extending => match never {},
            }
        }
    };
    node.run.turns.update(|turns| turns.finish(node.name()));
    node.run.state.settle(node.name());
    // A node that never had a machine does not count as removed.
    let gone = (outcome.is_none() && has_machine).then(|| node.name().clone());
    Ok(NodeResult { outcome, gone, leftovers: std::mem::take(&mut node.leftovers) })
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

async fn remove_or_fail(node: &mut NodeRun<'_>) -> Result<Option<NodeOutcome>, EngineError> {
    if let Some(outcome) = Box::pin(held::hold_removal(node)).await {
        return Ok(Some(outcome));
    }
    match removal::remove(node).await {
        Ok(()) => Ok(None),
        Err(Stop::Run(error)) => Err(*error),
        Err(Stop::Node(fault)) => {
            node.leftovers.push(format!("{} was not removed: {}", node.name(), fault.reason));
            node.emit_failure(&fault).await;
            Ok(Some(node.outcome(Phase::Failed, *fault)))
        }
    }
}

async fn become_ready(node: &mut NodeRun<'_>) -> Result<NodeOutcome, EngineError> {
    let before = node.record.phase;
    Box::pin(rollout::end_access(node)).await;
    match Box::pin(phases::prepare(node)).await {
        Ok(()) => {}
        Err(Stop::Run(error)) => return Err(*error),
        Err(Stop::Node(fault)) => return give_up(node, before, *fault).await,
    }
    if let Some(outcome) = Box::pin(held::hold_change(node, before)).await {
        return Ok(outcome);
    }

    // All images are built at the start of the run. If one cannot be, the attempt below reports it at once.
    let is_new = matches!(node.action.verb, Verb::Create | Verb::Replace);
    let needs =
        if is_new && Box::pin(image::build_image(node)).await.is_err() { &[][..] } else { &node.action.needs[..] };
    let waiting = node.run.state.unready(needs);
    if !waiting.is_empty() {
        let message: Vec<String> = waiting.iter().map(|group| format!("group {group}")).collect();
        node.enter(Phase::Planned, &message.join(", ")).await;
    }
    match Box::pin(wait_for_others(node, needs)).await {
        Ok(None) => {}
        Ok(Some(blocked)) => return stay_planned(node, blocked.reason).await,
        Err(Stop::Run(error)) => return Err(*error),
        Err(Stop::Node(fault)) => return give_up(node, before, *fault).await,
    }
    let held = match turns::for_action(node, before).await {
        Ok(held) => held,
        Err(failed) => return Ok(node.stay_unchanged(before, &failed).await),
    };
    if let Err(failed) = rollout::enter(node) {
        return Ok(node.stay_unchanged(before, &failed).await);
    }

    let services = Box::pin(ServiceWatch::begin(node)).await;
    let mut verb = node.action.verb;
    while let Err(stop) = attempt(node, verb).await {
        let fault = match stop {
            Stop::Run(error) => return Err(*error),
            Stop::Node(fault) => *fault,
        };
        let Some(next) = try_again(node, &fault).await else {
            let change = held.change.iter().filter(|_| !node.run.rollout.may_skip(node.name()));
            change.chain(&held.outage).for_each(|turn| turn.fail(node.name()));
            return give_up(node, before, fault).await;
        };
        verb = next;
    }
    if let Err(fault) = Box::pin(services.end(node)).await {
        return give_up(node, before, fault).await;
    }

    node.mark_ready().await?;
    rollout::pass(node);
    drop(held);
    follow_members(node).await
}

/// Waits for the groups that the node needs, and then for its batch. Returns why it cannot begin.
async fn wait_for_others(node: &mut NodeRun<'_>, needs: &[GroupName]) -> Result<Option<Blocked>, Stop> {
    let are_ready = node.run.state.ready(needs);
    if let Err(blocked) = peers::follow_during(node, are_ready).await? {
        return Ok(Some(blocked));
    }
    rollout::wait_for_batch(node).await?;
    Ok(None)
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

/// One attempt, from the node's current state until all its checks have passed.
pub(crate) async fn attempt(node: &mut NodeRun<'_>, verb: Verb) -> Result<(), Stop> {
    if matches!(verb, Verb::Create | Verb::Replace) {
        image::build_image(node).await?;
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
            removal::remove_for_replacement(node).await?;
            machine::create(node).await?;
        }
        Verb::Create => machine::create(node).await?,
        Verb::Start => machine::start(node).await?,
        Verb::Configure | Verb::Keep | Verb::Remove => machine::use_existing(node).await?,
    }
    join::join(node).await?;
    Box::pin(crate::endings::provide(node)).await?;
    Box::pin(volumes::provide_volumes(node)).await?;
    reconfigure::wait_until_listed(node).await?;
    Box::pin(data::claim_data(node)).await?;
    Box::pin(crate::certificates::provide::provide(node)).await?;
    configure::configure(node).await?;
    Box::pin(data::complete_claims(node)).await?;
    Box::pin(access::bring_into_force(node)).await?;
    Box::pin(crate::run::rollout::watch::watch(node)).await?;
    Box::pin(rollout::confirm(node)).await?;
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
        unlisted::undo_unseen_creates(node).await?;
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
            IntentAction::Create => unlisted::undo_create(node, &intent).await,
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

async fn stay_planned(node: &mut NodeRun<'_>, reason: String) -> Result<NodeOutcome, EngineError> {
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

/// A refusal fails the run, but a node that it has left untouched stays ready, so that nothing tries to repair it.
async fn give_up(node: &mut NodeRun<'_>, before: Phase, fault: Fault) -> Result<NodeOutcome, EngineError> {
    Box::pin(rollout::fail(node, &fault)).await;
    let is_skipped = node.run.rollout.is_skipped(node.name());
    let stays_ready = fault.is_untouched && before == Phase::Ready;
    if !stays_ready && !is_skipped {
        return fail(node, fault).await;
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

async fn fail(node: &mut NodeRun<'_>, mut fault: Fault) -> Result<NodeOutcome, EngineError> {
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

/// The node is ready; it is reconfigured if members change during the run.
pub(crate) async fn follow_members(node: &mut NodeRun<'_>) -> Result<NodeOutcome, EngineError> {
    node.run.state.end(node.name(), Ok(()));
    node.run.state.follow(node.name());
    node.run.state.settle(node.name());
    let mut followed = reconfigure::apply_updates(node).await;
    loop {
        let fault = match followed {
            Ok(()) => return Ok(node.outcome_as_asked()),
            Err(Stop::Run(error)) => return Err(*error),
            Err(Stop::Node(fault)) => *fault,
        };
        let Some(verb) = try_again(node, &fault).await else {
            let phase = if fault.is_untouched { Phase::Ready } else { Phase::Failed };
            node.write_end(phase, &fault.reason).await?;
            node.emit_failure(&fault).await;
            node.run.state.end_late(node.name(), &fault.reason);
            return Ok(node.outcome(Phase::Failed, fault));
        };
        followed = match attempt(node, verb).await {
            Ok(()) => {
                node.mark_ready().await?;
                reconfigure::apply_updates(node).await
            }
            Err(stop) => Err(stop),
        };
    }
}
