//! Makes the planned calls to clouds.

use muster_provider::{Abandoned, EditedSettings};

use crate::EngineError;
use crate::execute::orders::{Execution, Stage};
use crate::planning::orders::{CloudCall, CloudOrder};
use crate::resources::cloud::calls::{ABANDONED_TIMEOUT, within};
use crate::run::RunContext;

pub(super) async fn apply(orders: &[CloudOrder], stage: Stage, execution: &Execution<'_>) -> Result<(), EngineError> {
    let has_rollout = execution.context.rollout.plan.has_batches();
    if has_rollout && execution.is_due(stage, false) {
        open_ports_of_both_files(execution.context, orders).await?;
    }

    let waits =
        |order: &CloudOrder| order.closes_access() || has_rollout && matches!(order.call, CloudCall::Update { .. });
    let due = orders.iter().filter(|order| execution.is_due(stage, waits(order))).collect();
    carry_out(execution.context, due).await
}

/// A node needs its former ports until its batch, and the new ones afterwards.
async fn open_ports_of_both_files(context: RunContext<'_>, orders: &[CloudOrder]) -> Result<(), EngineError> {
    for CloudOrder { provider, call } in orders {
        let CloudCall::Update { node, machine, settings, .. } = call else { continue };
        let Some(former) = context.rollout.plan.former.get(node) else { continue };
        let selected = context.config.providers.named(provider)?;
        let cloud = selected.capabilities().cloud_resources.expect("the order was planned with this provider");

        context.hold.check()?;
        let edit =
            EditedSettings { former: former.provider_settings.as_ref(), new: settings.as_ref(), is_reverted: false };
        let opened = within(context.config.limits.provider_call, cloud.open_ports_of(machine, edit)).await;
        opened.map_err(EngineError::provider(provider, "open the ports of a machine"))?;
    }
    Ok(())
}

async fn carry_out(context: RunContext<'_>, orders: Vec<&CloudOrder>) -> Result<(), EngineError> {
    let limit = context.config.limits.provider_call;
    for CloudOrder { provider, call } in orders {
        let selected = context.config.providers.named(provider)?;
        let cloud = selected.capabilities().cloud_resources.expect("the order was planned with this provider");
        context.hold.check()?;
        match call {
            CloudCall::AddRule { group, rule } => {
                within(limit, cloud.add_rule(group, rule))
                    .await
                    .map_err(EngineError::provider(provider, "add a firewall rule"))?;
            }
            CloudCall::RemoveRule { group, rule } => {
                let removed = within(limit, cloud.remove_rule(group, rule)).await;
                removed.map_err(EngineError::provider(provider, "remove a firewall rule"))?;
            }
            CloudCall::Update { machine, settings, tags, .. } => {
                let update = async {
                    cloud.tag(machine, tags).await?;
                    cloud.update(machine, settings.as_ref()).await
                };
                within(limit, update).await.map_err(EngineError::provider(provider, "update a machine"))?;
            }
            CloudCall::ReportKept(Abandoned { resource, .. }) => {
                let message = format!(
                    "{resource} has data of a lost machine: it stays, and costs money, until you or `muster down` delete it"
                );
                context.emitter.warn(None, message).await;
            }
            CloudCall::RemoveAbandoned(found) => {
                let problem = match found {
                    Ok(found) => within(ABANDONED_TIMEOUT, cloud.remove_abandoned(found))
                        .await
                        .err()
                        .map(|error| error.to_string()),
                    Err(error) => Some(error.to_string()),
                };
                if let Some(error) = problem {
                    let message =
                        format!("unused ports, addresses or volumes may remain until the next command: {error}");
                    context.emitter.warn(None, message).await;
                }
            }
        }
    }
    Ok(())
}
