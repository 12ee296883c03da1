//! Hands the approved changes to the provider that boots machines, and updates its boot services.

use muster_provider::{BootChange, BootChangeKind, ProviderError, WantedMachine};
use muster_types::NodeName;

use crate::EngineError;
use crate::compile::DesiredNode;
use crate::execute::orders::{Execution, Round, Stage};
use crate::planning::orders::BootOrders;
use crate::resources::boot::plan::failed;
use crate::run::Run;
use crate::run::fault::Stop;

impl BootOrders {
    pub(super) async fn apply(&self, stage: Stage, execution: &Execution<'_>) -> Result<(), EngineError> {
        let Execution { run, desired, orders, token, .. } = *execution;
        let work = async {
            match (stage, self.of_round(orders.round)) {
                (Stage::BeforeNodes, Some(changes)) => {
                    begin(run, desired, &self.wanted, &changes).await?;
                    let failure = change_systems(run, &self.wanted, &changes).await.err();
                    *self.failure.lock() = failure;
                    Ok(())
                }
                (Stage::End, _) => finish(run).await.and_then(|()| self.failure.lock().take().map_or(Ok(()), Err)),
                _ => Ok(()),
            }
        };
        token.run_until_cancelled(Box::pin(work)).await.unwrap_or(Ok(()))
    }

    /// Each change belongs to one round, because handing it over again would permit a second installation.
    fn of_round(&self, round: Round<'_>) -> Option<Vec<BootChange>> {
        let concerns =
            |change: &BootChange, nodes: &[NodeName]| change.node.as_ref().is_some_and(|node| nodes.contains(node));
        let mut changes = self.changes.clone();
        match round {
            Round::Only => {}
            Round::Without(last) => changes.retain(|change| !concerns(change, last)),
            Round::Last(last) => changes.retain(|change| concerns(change, last)),
            Round::FollowUp => return None,
        }
        Some(changes)
    }
}

/// Before the nodes are processed: builds the images that running nodes are to boot next, and hands the orders over.
async fn begin(
    run: &Run<'_>,
    desired: &[DesiredNode],
    wanted: &[WantedMachine],
    changes: &[BootChange],
) -> Result<(), EngineError> {
    let Some((provider, boot)) = run.config.providers.network_boot() else { return Ok(()) };
    for change in changes.iter().filter(|change| change.kind == BootChangeKind::Image) {
        let node = desired.iter().find(|node| Some(&node.name) == change.node.as_ref());
        let Some((builder, image)) = node.and_then(|node| run.image_builds.image(node)) else { continue };
        let fault = match image.done.get_or_try_init(|| image.build_image(run, &*builder)).await {
            Ok(Ok(())) => continue,
            Ok(Err(fault)) => fault.clone(),
            Err(Stop::Node(fault)) => *fault,
            Err(Stop::Run(error)) => return Err(*error),
        };
        return Err(failed(provider)(ProviderError::permanent("change the image", fault.reason).hint(fault.hint)));
    }
    run.hold.check()?;
    boot.approve(wanted, changes).await.map_err(failed(provider))
}

async fn change_systems(run: &Run<'_>, wanted: &[WantedMachine], changes: &[BootChange]) -> Result<(), EngineError> {
    let Some((provider, boot)) = run.config.providers.network_boot() else { return Ok(()) };
    for change in changes.iter().filter(|change| change.kind == BootChangeKind::Card) {
        let text =
            format!("waiting while {} boots from the network for its repair, and then from its disk", change.name);
        run.emitter.warn(None, text).await;
    }
    boot.change_systems(wanted, changes).await.map_err(failed(provider))
}

/// After the nodes were processed, since a node that serves others may be new.
async fn finish(run: &Run<'_>) -> Result<(), EngineError> {
    let Some((_, boot)) = run.config.providers.network_boot() else { return Ok(()) };
    run.hold.check()?;
    for ProviderError { message, hint, .. } in boot.update_services().await {
        run.emitter.warn(None, format!("a boot service is not up to date: {message}; {hint}")).await;
    }
    Ok(())
}
