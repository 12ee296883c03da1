//! Removes machines, and verifies the removal in the provider's list.

use muster_plan::Turn;
use muster_stdx::Backoff;
use muster_store::{Intent, IntentAction};
use muster_types::{MachineId, Phase};

use crate::EngineError;
use crate::node::context::NodeRun;
use crate::node::drain::{self, Reason};
use crate::node::machine::{self, unlisted};
use crate::node::reconfigure;
use crate::run::fault::{Fault, Stop};
use crate::run::machines::list_machines;

/// Removes a machine and returns the intent, which stays open until the result is recorded. A missing entry in the list
/// proves the removal only if the machine was listed before; otherwise the list may lag behind.
pub(crate) async fn remove_machine(node: &mut NodeRun<'_>, machine: &MachineId) -> Result<Intent, Stop> {
    let _slot = node.run.machine_slots.take(&node.run.config.providers.of(machine)).await;
    let intent = node.begin(IntentAction::Remove, Some(machine.clone())).await?;
    match destroy(node, machine).await {
        Ok(()) => Ok(intent),
        Err(stop) => {
            // The next attempt continues with it.
            node.open.push(intent);
            Err(stop)
        }
    }
}

/// Repeats the removal until the machine is no longer listed.
async fn destroy(node: &mut NodeRun<'_>, machine: &MachineId) -> Result<(), Stop> {
    let limits = &node.run.config.limits;
    let provider = node.run.config.providers.of(machine);
    let mut backoff = Backoff::new(limits.pause_first, limits.pause_longest);
    let mut was_seen = node.machine_seen.as_ref() == Some(machine) || is_listed(node, machine).await?;
    for _ in 0..limits.lists_max {
        node.run.ask("remove the machine", || provider.destroy(machine)).await?;
        if !is_listed(node, machine).await? {
            if was_seen || node.run.find(&provider, |listed| listed.id == *machine).await?.is_none() {
                return Ok(());
            }
            was_seen = true;
        }
        backoff.wait().await;
    }
    Err(still_listed(machine, limits.lists_max).into())
}

async fn is_listed(node: &NodeRun<'_>, machine: &MachineId) -> Result<bool, Stop> {
    let provider = node.run.config.providers.of(machine);
    Ok(list_machines(node.run.config, node.run.hold, &provider, node.run.owner_tag).await?.contains_key(machine))
}

/// Drains the node, removes it from the configuration of others, then removes it.
pub(crate) async fn remove(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let turn = node.run.turns.take(Turn::Outage(node.action.group.clone())).await;
    drain::drain(node, Reason::Remove).await?;
    drop(turn);
    node.run.seeds.leave(node.name());
    node.enter(Phase::Removing, "").await;
    if node.run.state.is_leaving(node.name()) {
        node.run.state.leave(node.name());
    } else if node.record.facts.is_some() {
        // An earlier run may have reconfigured only some of the others.
        node.run.state.change(node.name());
    }
    // It causes no further changes for others, so they can finish as soon as they are reconfigured without it.
    node.run.state.settle(node.name());
    reconfigure::wait_until_unlisted(node).await?;
    remove_with_record(node).await?;
    node.run.announce_leave(node.name()).await;
    Ok(())
}

/// Removes the node and its machine.
pub(crate) async fn remove_with_record(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    unlisted::undo_unseen_creates(node).await?;
    let mut intents = Vec::new();
    if let Some(machine) = node.action.machine.clone() {
        intents.push(remove_machine(node, &machine).await?);
    }
    Box::pin(drain::run_left_hook(node, Reason::Remove)).await?;
    intents.append(&mut node.open);
    if intents.is_empty() {
        let gone = node.run.config.store.remove_node(&node.record.cluster, node.name(), node.run.generation());
        gone.await.map_err(EngineError::store("delete the record of a node"))?;
    }
    for intent in intents {
        node.finish_without_record(&intent).await?;
    }
    Ok(())
}

/// Removes the old machine and resets what is recorded about it.
pub(crate) async fn remove_for_replacement(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let machine = node.machine.as_ref().map(|machine| machine.id.clone()).or_else(|| node.record.machine.clone());
    let Some(machine) = machine else {
        machine::reset_record(node);
        return Ok(());
    };
    node.run.seeds.leave(node.name());
    node.enter(Phase::Removing, "").await;
    // A node that failed in this run is removed at once; the others are reconfigured after that.
    if node.run.state.is_leaving(node.name()) {
        reconfigure::wait_until_unlisted(node).await?;
    }
    let intent = remove_machine(node, &machine).await?;
    node.run.announce_leave(node.name()).await;
    Box::pin(drain::run_left_hook(node, Reason::Replace)).await?;
    node.machine = None;
    node.run.state.forget_address(node.name());
    machine::reset_record(node);
    node.record.phase = Phase::Planned;
    // Several attempts may have left an intent each.
    let is_same = |other: &mut Intent| other.action == intent.action && other.machine == intent.machine;
    let tries: Vec<Intent> = node.open.extract_if(.., is_same).collect();
    for intent in tries.iter().chain([&intent]) {
        node.finish(intent).await?;
    }
    Ok(())
}

pub(crate) fn still_listed(machine: &MachineId, lists: u32) -> Fault {
    let message = format!("the provider reports machine {machine} as removed, but still lists it after {lists} checks");
    Fault::new(
        message,
        "run the command again later; if the machine is still listed, remove it with the provider's own tools",
    )
}
