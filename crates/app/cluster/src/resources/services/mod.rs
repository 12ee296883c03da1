//! Plans, changes and observes services and their voters, through the client in `run::services`.

pub mod conditions;

use async_trait::async_trait;
use muster_api::StatusDocument;
use muster_app::error::Failure;
use muster_plan::Plan;
use muster_types::ResourceKind;

use super::resource::{Execution, HealthInputs, Orders, PlanInputs, RemovalInputs, Resource, ResourcePlan, Stage};
use crate::context::Context;
use crate::file::ClusterFile;
use crate::open::Opened;
use crate::run::services::{self, ServiceObservation, ServicePlan};

pub(super) struct Services;

#[async_trait]
impl Resource for Services {
    type Seen<'a> = Option<ServiceObservation<'a>>;

    async fn observe<'a>(&self, inputs: &PlanInputs<'a, '_>) -> Result<Self::Seen<'a>, Failure> {
        let ClusterFile { compiled, opened } = inputs.cluster;
        ServiceObservation::new(opened, compiled, inputs.extent, inputs.context).await
    }

    fn plan<'a>(&self, inputs: &PlanInputs<'a, '_>, seen: Self::Seen<'a>) -> Result<ResourcePlan<'a>, Failure> {
        let PlanInputs { cluster, context, extent, nodes, .. } = *inputs;
        let services = seen.map(|seen| ServicePlan::new(seen, &cluster.compiled, nodes, extent)).transpose()?;
        let changes = services.as_ref().map(|services| services.changes.clone()).unwrap_or_default();
        let orders = Update { plan: services.clone(), nodes: nodes.clone(), cluster, context };
        Ok(ResourcePlan { services, ..ResourcePlan::of(changes) }.with_orders(orders))
    }

    fn plan_removal<'a>(&self, inputs: &RemovalInputs<'a, '_>) -> ResourcePlan<'a> {
        let RemovalInputs { opened, context, .. } = *inputs;
        let names = services::stored(&opened.name, context)
            .map(|catalog| catalog.into_iter().flat_map(|catalog| catalog.services.into_keys()).collect());
        ResourcePlan::removing(ResourceKind::Service, names, "it is stopped before any machine is removed")
            .with_orders(Stop { opened, context })
    }

    async fn conditions(&self, inputs: HealthInputs<'_>, status: &mut StatusDocument) -> Result<(), Failure> {
        conditions::add(status, inputs.opened, inputs.context).await;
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
