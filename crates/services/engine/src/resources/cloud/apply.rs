//! Makes the planned calls to clouds.

use std::time::Duration;

use async_trait::async_trait;
use muster_doc::Tree;
use muster_provider::{Abandoned, EditedSettings, FirewallRule, ProviderError, Tags};
use muster_types::{MachineId, NodeName};

use crate::EngineError;
use crate::resources::orders::{Closings, Execution, Orders, Stage};
use crate::run::RunContext;

/// The remains of lost machines must not hold up a command when a service of the cloud is slow.
pub(super) const ABANDONED_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct CloudOrder {
    pub(super) provider: String,
    pub(super) call: CloudCall,
}

pub(super) enum CloudCall {
    AddRule {
        group: String,
        rule: FirewallRule,
    },
    RemoveRule {
        group: String,
        rule: FirewallRule,
    },
    Update {
        node: NodeName,
        /// The provider's own id.
        machine: MachineId,
        settings: Option<Tree>,
        /// Set first: the hash of an earlier version is recognised only by the tags that are about to change.
        tags: Tags,
    },
    /// An error: they could not be listed, which the run reports.
    RemoveAbandoned(Result<Vec<Abandoned>, ProviderError>),
    /// A disk with the data of a volume.
    ReportKept(Abandoned),
}

impl CloudOrder {
    pub(super) fn closes_access(&self) -> bool {
        matches!(self.call, CloudCall::RemoveRule { .. })
    }
}

#[async_trait]
impl Orders for Vec<CloudOrder> {
    fn move_closings(&mut self, closings: &mut Closings) {
        for CloudOrder { provider, call } in self.extract_if(.., |order| order.closes_access()) {
            if let CloudCall::RemoveRule { group, rule } = call {
                closings.of_clouds.push((provider, group, rule));
            }
        }
    }

    async fn apply(&self, stage: Stage, execution: &Execution<'_>) -> Result<(), EngineError> {
        let has_rollout = execution.context.rollout.plan.has_batches();
        if has_rollout && execution.is_due(stage, false) {
            open_ports_of_both_files(execution.context, self).await?;
        }

        let waits =
            |order: &CloudOrder| order.closes_access() || has_rollout && matches!(order.call, CloudCall::Update { .. });
        let due = self.iter().filter(|order| execution.is_due(stage, waits(order))).collect();
        carry_out(execution.context, due).await
    }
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
        opened.map_err(failed(provider, "open the ports of a machine"))?;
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
                within(limit, cloud.add_rule(group, rule)).await.map_err(failed(provider, "add a firewall rule"))?;
            }
            CloudCall::RemoveRule { group, rule } => {
                let removed = within(limit, cloud.remove_rule(group, rule)).await;
                removed.map_err(failed(provider, "remove a firewall rule"))?;
            }
            CloudCall::Update { machine, settings, tags, .. } => {
                let update = async {
                    cloud.tag(machine, tags).await?;
                    cloud.update(machine, settings.as_ref()).await
                };
                within(limit, update).await.map_err(failed(provider, "update a machine"))?;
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

pub(in crate::resources) async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, ProviderError>>,
) -> Result<T, ProviderError> {
    let late = |_| Err(ProviderError::temporary("call the cloud", format!("no answer within {} s", limit.as_secs())));
    tokio::time::timeout(limit, call).await.unwrap_or_else(late)
}

pub(in crate::resources) fn failed(
    provider: &str,
    operation: &'static str,
) -> impl FnOnce(ProviderError) -> EngineError {
    move |source| EngineError::Provider { provider: provider.to_owned(), operation, source: Box::new(source) }
}
