//! Finds machines of unfinished creates that the provider may not list yet.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use muster_plan::Plan;
use muster_provider::Machine;
use muster_stdx::Backoff;
use muster_store::{Intent, IntentAction};
use muster_types::{MachineId, NodeName};
use tokio::time::Instant;

use crate::EngineError;
use crate::node::context::NodeRun;
use crate::node::machine::removal::{self, still_listed};
use crate::providers::SelectedProvider;
use crate::run::Run;
use crate::run::fault::{Fault, Stop};
use crate::run::machines::list_machines;

impl Run<'_> {
    /// Looks for a machine that may not be listed yet, until the provider's maximum delay is over. The process that sent the
    /// create lost its lease before, so the delay can be counted from now.
    pub(crate) async fn find(
        &self,
        provider: &SelectedProvider,
        is_meant: impl Fn(&Machine) -> bool,
    ) -> Result<Option<MachineId>, Stop> {
        let limits = &self.config.limits;
        let until = Instant::now() + provider.properties().visible_within;
        let mut backoff = Backoff::new(limits.pause_first, limits.pause_longest).until(until);
        loop {
            let is_last = Instant::now() >= until;
            let machines = list_machines(self.config, self.hold, provider, self.owner_tag).await?;
            if let Some(machine) = machines.into_values().find(&is_meant) {
                return Ok(Some(machine.id));
            }
            if is_last {
                return Ok(None);
            }
            backoff.wait().await;
        }
    }

    /// Looks for the machine of a create that may not have finished.
    async fn made_by(&self, create: &Intent) -> Result<Option<MachineId>, Stop> {
        let provider = self.config.providers.recorded(create.provider.as_deref())?;
        self.find(&provider, |machine| machine.token == create.id).await
    }
}

/// Completes intents of nodes that are not in the plan. A create may have created a machine that is listed only now, which is
/// removed; for other intents nothing is left to do.
pub(crate) async fn finish_strays(run: &Run<'_>, plan: &Plan, intents: &[Intent]) -> Result<(), EngineError> {
    let planned: BTreeSet<&NodeName> = plan.actions().iter().map(|action| &action.node).collect();
    let strays = intents.iter().filter(|intent| !planned.contains(&intent.node)).map(async |intent| {
        if intent.action == IntentAction::Create {
            match remove_stray(run, intent).await {
                Ok(()) => {}
                Err(Stop::Run(error)) => return Err(*error),
                // Its intent stays open for the next run.
                Err(Stop::Node(fault)) => {
                    let message = format!("a machine from an interrupted run may still exist: {}", fault.reason);
                    run.emitter.warn(Some(&intent.node), message).await;
                    return Ok(());
                }
            }
        }
        let finished = run.config.store.finish(&intent.cluster, &intent.id, None, run.hold.check()?).await;
        finished.map(drop).map_err(EngineError::store("record a result"))
    });
    join_all(strays).await.into_iter().collect()
}

/// After a crash, the next run continues from the open intent of the create.
async fn remove_stray(run: &Run<'_>, create: &Intent) -> Result<(), Stop> {
    let provider = run.config.providers.recorded(create.provider.as_deref())?;
    let _slot = run.machine_slots.take(&provider).await;
    let mut last = None;
    for _ in 0..run.config.limits.lists_max {
        let Some(machine) = run.made_by(create).await? else { return Ok(()) };
        run.ask("remove the machine", || provider.destroy(&machine)).await?;
        last = Some(machine);
    }
    Err(last.map_or_else(Fault::default, |machine| still_listed(&machine, run.config.limits.lists_max)).into())
}

/// Completes a create of an earlier run or attempt that is not continued: its machine is removed, unless the node keeps
/// it.
pub(crate) async fn undo_create(node: &mut NodeRun<'_>, intent: &Intent) -> Result<(), Stop> {
    let is_kept = node.machine.as_ref().is_some_and(|machine| machine.token == intent.id);
    if !is_kept && let Some(machine) = node.run.made_by(intent).await? {
        let removal = removal::remove_machine(node, &machine).await?;
        node.finish_unrelated(&removal).await?;
    }
    Ok(node.finish_unrelated(intent).await?)
}

/// Reverts open creates whose machine is not the one in the plan.
pub(crate) async fn undo_unseen_creates(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let seen = node.machine.as_ref().map(|machine| machine.token.clone());
    let is_unseen = |intent: &Intent| intent.action == IntentAction::Create && Some(&intent.id) != seen.as_ref();
    while let Some(at) = node.open.iter().position(is_unseen) {
        let create = node.open[at].clone();
        undo_create(node, &create).await?;
        node.open.retain(|open| open.id != create.id);
    }
    Ok(())
}
