//! Updates the lists of peers on nodes that have the former file: while they wait for their batch, and after a revert.

use std::collections::BTreeSet;
use std::pin::pin;

use futures_util::future::try_join_all;
use muster_cloudinit::edit::EditedCommands;
use muster_plan::rollout::Role;
use muster_plan::{Turn, Verb};
use muster_types::{NodeName, Phase};

use crate::compile::{Members, Rendered};
use crate::node::context::{NodeRun, Source, parts};
use crate::node::reconfigure::apply_update;
use crate::planning::PlanOptions;
use crate::planning::rollout::planner::recorded_members;
use crate::run::fault::{Fault, Stop};
use crate::run::outcome::{NodeOutcome, StoppedRollout};
use crate::run::{Run, RunContext, Start};
use crate::stored;
use crate::{DesiredState, Engine, EngineError, Overrides, Prepared};

/// Returns the result of `wait`. Until then, the node learns of the machines that join.
pub(crate) async fn follow_during<T>(node: &mut NodeRun<'_>, wait: impl Future<Output = T>) -> Result<T, Stop> {
    let run = node.run;
    let mut wait = pin!(wait);
    let is_waiting = run.rollout.due(node.name()).is_some_and(|edit| edit.role == Role::Batched);
    if !is_waiting || !run.rollout.plan.followers.contains(node.name()) {
        return Ok(wait.await);
    }

    let mut seen = 0;
    loop {
        tokio::select! {
            biased;
            result = &mut wait => return Ok(result),
            // It only reads a version, so it can be cancelled.
            true = run.state.wait_for_change(seen) => {}
        }
        run.state.gather(run.config.limits.gather).await;
        seen = run.state.version();

        let render = |members: &Members| former_document(node, members);
        let rendered = run.state.with_leaving(render).unwrap_or_else(|| run.state.with_members(render));
        if let Some(rendered) = rendered {
            update(node, rendered).await?;
            run.emitter.phase(node.name(), Phase::Planned, "its turn in the rollout", "").await;
        }
    }
}

impl Engine {
    /// New machines outlast a revert, so the nodes that have the former file need their addresses.
    pub(in crate::execute) async fn update_peers(
        &self,
        context: RunContext<'_>,
        (desired_state, requested): (&dyn DesiredState, &Overrides),
        stopped: &mut StoppedRollout,
        outcomes: &mut [NodeOutcome],
    ) -> Result<(), EngineError> {
        let has_former_file = stopped.restored.iter().chain(&stopped.unchanged);
        let due = &has_former_file.cloned().collect::<BTreeSet<NodeName>>() & &context.rollout.plan.followers;
        if due.is_empty() || !outcomes.iter().any(|node| matches!(node.verb, Verb::Create | Verb::Replace)) {
            return Ok(());
        }

        let options = PlanOptions::new(self.config.policy.clone(), requested);
        let Prepared { plan, desired, observation, replies, known, .. } =
            Box::pin(self.prepare_by(desired_state, options)).await?;
        let start = Start { together: &[], desired: &desired, observation: &observation, replies: &replies, known };
        let run = Run::new(context, desired_state, start, None);

        // In a quorum, no second member may be restarted while one is down.
        for record in observation.records.values().filter(|record| record.phase == Phase::Failed) {
            run.turns.update(|turns| turns.fail(Turn::Outage(record.group.clone()), &record.name));
        }

        let members = recorded_members(&observation.records);
        let mut work = Vec::new();
        for part in parts(&plan, &desired, &observation) {
            let node = NodeRun::new(&run, part);
            if due.contains(node.name())
                && node.record.phase == Phase::Ready
                && let Some(rendered) = former_document(&node, &members)
            {
                work.push(Box::pin(update_or_fail(node, rendered)));
            }
        }

        for failed in try_join_all(work).await?.into_iter().flatten() {
            // It has the former file, but must not be reported as healthy.
            if stopped.restored.contains(&failed.name) {
                stopped.restored.retain(|node| *node != failed.name);
                stopped.unchanged.push(failed.name.clone());
            }
            if let Some(outcome) = outcomes.iter_mut().find(|outcome| outcome.name == failed.name) {
                *outcome = failed;
            }
        }
        Ok(())
    }
}

/// `None` if the node has it already, if an address is still unknown, or if it may need a new machine.
fn former_document(node: &NodeRun<'_>, members: &Members) -> Option<Rendered> {
    let file = node.run.rollout.plan.former_file.as_ref()?;
    let rendered = file.render(node.name(), members).ok()?;
    let applied = stored::read(node.record.document.as_ref()?)?;
    (*applied != rendered.document && EditedCommands::between(applied, &rendered.document).is_none())
        .then_some(rendered)
}

/// Fails only if the node was changed.
async fn update(node: &mut NodeRun<'_>, rendered: Rendered) -> Result<(), Stop> {
    let run = node.run;
    let group = &node.action.group;
    let turn = run.turns.take(Turn::Configuration(group.clone())).await;

    let obstacle = if let Some(failed) = turn.failure() {
        format!("{failed} has failed")
    } else {
        node.source = Source::FormerFile;
        let result = Box::pin(apply_update(node, rendered)).await;
        node.source = Source::PlannedFile;
        match result {
            Err(Stop::Node(fault)) if fault.is_untouched => fault.reason,
            result => return result.inspect_err(|_| turn.fail(node.name())),
        }
    };
    run.emitter.warn(Some(node.name()), format!("it keeps its former list of peers: {obstacle}")).await;
    Ok(())
}

/// Returns the node's result if it has failed.
async fn update_or_fail(mut node: NodeRun<'_>, rendered: Rendered) -> Result<Option<NodeOutcome>, EngineError> {
    let fault = match update(&mut node, rendered).await {
        Ok(()) => return Ok(None),
        Err(Stop::Run(error)) => return Err(*error),
        Err(Stop::Node(fault)) => Fault { reason: format!("with the new list of peers, {}", fault.reason), ..*fault },
    };
    node.write_end(Phase::Failed, &fault.reason).await?;
    node.emit_failure(&fault).await;
    Ok(Some(node.outcome(Phase::Failed, fault)))
}
