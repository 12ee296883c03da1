//! Plans, changes and observes services and their voters, through the client in `crate::services`.

pub mod conditions;

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_engine::Resource;
use muster_plan::Plan;
use muster_types::ResourceKind;

use super::resource::{AroundNodes, Execution, HealthInputs, Orders, PlanInputs, RemovalInputs, ResourcePlan, Stage};
use crate::context::Context;
use crate::open::{ClusterFile, Opened};
use crate::services::{self, ServiceObservation, ServicePlan};

pub(super) struct Services;

#[async_trait]
impl<'a, 'p> Resource<AroundNodes<'a, 'p>> for Services {
    type Seen = Option<ServiceObservation<'a>>;

    async fn observe(&self, inputs: &'p PlanInputs<'a, 'p>) -> Result<Self::Seen, Failure> {
        let ClusterFile { compiled, opened } = inputs.cluster;
        ServiceObservation::new(opened, compiled, inputs.extent, inputs.context).await
    }

    fn plan(&self, inputs: &'p PlanInputs<'a, 'p>, seen: Self::Seen) -> Result<ResourcePlan<'a>, Failure> {
        let PlanInputs { cluster, context, extent, nodes, .. } = *inputs;
        let plan = |seen| ServicePlan::new(seen, &cluster.compiled, nodes, extent, &inputs.changed_paths);
        let services = seen.map(plan).transpose()?;
        let changes = services.as_ref().map(|services| services.changes.clone()).unwrap_or_default();
        let orders = Update { plan: services.clone(), nodes: nodes.clone(), cluster, context };
        Ok(ResourcePlan { services, ..ResourcePlan::of(changes) }.with_orders(orders))
    }

    async fn plan_removal(&self, inputs: &'p RemovalInputs<'a, 'p>) -> ResourcePlan<'a> {
        let RemovalInputs { opened, context, .. } = *inputs;
        let names = services::stored(&opened.name, context)
            .map(|catalog| catalog.into_iter().flat_map(|catalog| catalog.services.into_keys()).collect());
        ResourcePlan::removing(ResourceKind::Service, names, "it is stopped before any machine is removed")
            .with_orders(Stop { opened, context })
    }

    async fn conditions(&self, inputs: HealthInputs<'p>) -> Result<(), Failure> {
        conditions::add(inputs.status, inputs.opened, inputs.context).await;
        Ok(())
    }
}

/// Moves services off the machines that leave, and edits the catalog when the nodes are ready.
struct Update<'a> {
    plan: Option<ServicePlan>,
    nodes: Plan,
    cluster: &'a ClusterFile,
    context: &'a Context,
}

#[async_trait]
impl Orders for Update<'_> {
    async fn apply(&self, stage: Stage, execution: &mut Execution<'_>) -> Result<(), Failure> {
        let Self { plan, nodes, cluster, context } = self;
        match stage {
            Stage::BeforeNodes => {
                // A refused plan removes no machine, so no service has to move.
                let last = if execution.has_stopped {
                    services::losses(nodes)
                } else {
                    services::handover(execution.engine, cluster, plan.as_ref(), context).last.nodes
                };
                let moving = services::before_first_round(execution.engine, &cluster.compiled, (nodes, &last), context);
                execution.token.run_until_cancelled(Box::pin(moving)).await.transpose()?;
                if let Some(plan) = plan.as_ref().filter(|_| !execution.has_stopped) {
                    let marking = Box::pin(plan.begin_updates_of_files(&cluster.opened, context));
                    services::warn(execution.token.run_until_cancelled(marking).await.unwrap_or(Ok(())), context);
                }
            }
            Stage::AfterNodes if execution.has_stopped => {
                services::after_nodes_changed(&cluster.opened, context).await;
                if let Some(plan) = plan {
                    let starting = Box::pin(plan.running.start_again(&cluster.opened, context));
                    services::warn(execution.token.run_until_cancelled(starting).await.unwrap_or(Ok(())), context);
                }
            }
            Stage::AfterNodes => {
                execution.is_complete &=
                    services::after_plan(execution.engine, cluster, plan.clone(), &execution.token, context).await;
            }
        }
        Ok(())
    }
}

struct Stop<'a> {
    opened: &'a Opened,
    context: &'a Context,
}

#[async_trait]
impl Orders for Stop<'_> {
    async fn apply(&self, stage: Stage, execution: &mut Execution<'_>) -> Result<(), Failure> {
        if stage == Stage::BeforeNodes {
            execution.token.run_until_cancelled(services::before_down(self.opened, self.context)).await;
        }
        Ok(())
    }
}
