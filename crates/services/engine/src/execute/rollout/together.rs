//! Takes the nodes that change together through their common phases: all pass their checks, and with `files_first` all
//! get their files, before any of them goes on.

use muster_plan::Turn;
use muster_plan::rollout::Event;
use muster_types::{Phase, ResourceKind, fold};

use super::edit;
use crate::compile::Rendered;
use crate::node::checks::gate::Gate;
use crate::node::context::NodeRun;
use crate::node::{configure, data};
use crate::run::fault::{Fault, Stop};

/// Runs before the node waits for anything else, since the nodes of a set may need each other.
pub(in crate::execute) async fn prepare(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let run = node.run;
    let Some((set, joint)) = run.together.iter().enumerate().find(|(_, joint)| joint.nodes.contains(node.name()))
    else {
        return Ok(());
    };
    let rendered = early_document(node).await;
    let link = node.link().ok();
    let gate = link.as_ref().zip(rendered.as_ref()).and_then(|(link, rendered)| Gate::new(node, link, rendered));
    let gate = gate.as_ref();

    let nodes: Vec<_> = joint.nodes.iter().cloned().collect();
    let reason = format!("{}, which change together", fold(&nodes));
    run.emitter.phase(node.name(), Phase::Planned, &reason, "").await;

    let checked = check(node, gate).await;
    end_phase(node, Turn::Together { set, phase: 0 }, gate, checked).await?;
    if !joint.files_first {
        return Ok(());
    }
    let written = write_files(node, gate).await;
    end_phase(node, Turn::Together { set, phase: 1 }, gate, written).await
}

/// `None` if the document needs something that the node gets only in its own turn.
async fn early_document(node: &mut NodeRun<'_>) -> Option<Rendered> {
    use ResourceKind::{Certificate, Disk, Volume};

    let run = node.run;
    let mut own = run.changes.iter().filter(|change| change.node.as_ref().is_none_or(|name| name == node.name()));
    if own.any(|change| matches!(change.kind, Certificate | Disk | Volume)) || data::has_unclaimed_data(node) {
        return None;
    }

    // Rendering must not wait for the address of a node that in turn waits for this set.
    run.state.with_members(|members| run.desired_state.render(node.name(), members)).ok()?;
    configure::render(node).await.ok().map(|(_, rendered)| rendered)
}

async fn check(node: &mut NodeRun<'_>, gate: Option<&Gate>) -> Result<(), Stop> {
    let Some(gate) = gate else { return Ok(()) };
    let _slot = node.run.agent_slots.acquire().await;
    gate.check(node).await.map(drop)
}

async fn write_files(node: &mut NodeRun<'_>, gate: Option<&Gate>) -> Result<(), Stop> {
    let _slot = node.run.agent_slots.acquire().await;
    let Some(gate) = gate else {
        let message = "other nodes may reload before it has its files: they need a new address, volume, certificate \
                       or place for data";
        node.run.emitter.warn(Some(node.name()), message).await;
        return Ok(());
    };
    let findings = gate.check(node).await?;
    let link = node.link()?;
    Box::pin(edit::begin_trial(node, &*link)).await?;
    gate.validate(node, findings).await?;
    gate.write_files(node).await
}

async fn end_phase(
    node: &mut NodeRun<'_>,
    turn: Turn,
    gate: Option<&Gate>,
    result: Result<(), Stop>,
) -> Result<(), Stop> {
    let own = match &result {
        Ok(()) => None,
        Err(Stop::Node(fault)) => Some(&**fault),
        // The run ends, and with it the tasks that wait.
        Err(Stop::Run(_)) => return result,
    };
    // The others fail too, but the result should name the cause.
    if own.is_some() && node.run.rollout.due(node.name()).is_some() {
        node.run.rollout.tell(node.name(), Event::FailedForAll);
    }
    if let Some(fault) = own {
        node.run.joint_faults.lock().insert(node.name().clone(), fault.clone());
        node.run.turns.update(|turns| turns.fail(turn.clone(), node.name()));
    }
    let of_other = node.run.turns.take(turn).await.failure().map(|other| {
        let fault = &node.run.joint_faults.lock()[&other];
        let reason = format!("it must change together with {other}, which cannot: {}", fault.reason);
        Fault { is_untouched: true, ..Fault::new(reason, fault.hint.clone()) }
    });
    result?;

    match (of_other, gate) {
        (None, _) => Ok(()),
        (Some(fault), Some(gate)) => Err(gate.stop(node, fault)),
        (Some(fault), None) => Err(fault.into()),
    }
}
