//! Plans and observes what a cluster has in clouds besides machines.

pub(crate) mod calls;
mod conditions;
mod observe;
mod plan;
mod removal;
mod routes;

use async_trait::async_trait;
use futures_util::future::join_all;
use muster_api::Condition;
use muster_plan::ResourceChange;

use super::expiry::expiries;
use super::resource::{HealthInputs, PlanInputs, RemovalInputs, Resource, ResourcePlan, WithNodes};
use crate::EngineError;
use crate::planning::orders::Orders;
use plan::CloudPlan;

pub(super) struct Cloud;

#[async_trait]
impl<'a> Resource<WithNodes<'a>> for Cloud {
    type Seen = Vec<observe::CloudObservation>;

    async fn observe(&self, inputs: PlanInputs<'a>) -> Result<Self::Seen, EngineError> {
        let expires = expiries(inputs.prepared).1.is_some_and(|expiry| expiry.ends_at.is_some());
        observe::for_plan(&inputs.engine.config, inputs.prepared, expires).await
    }

    fn plan(&self, inputs: PlanInputs<'a>, seen: Self::Seen) -> Result<ResourcePlan, EngineError> {
        let CloudPlan { changes, summaries, orders, warnings } =
            plan::plan(&inputs.engine.config, inputs.prepared, seen)?;
        Ok(ResourcePlan {
            warnings,
            clouds: summaries,
            orders: Some(Orders::Cloud(orders)),
            ..ResourcePlan::of(changes)
        })
    }

    async fn plan_removal(&self, inputs: RemovalInputs<'a>) -> Vec<ResourceChange> {
        join_all(inputs.config.providers.each().map(|provider| removal::of_provider(inputs, provider))).await.concat()
    }

    async fn conditions(&self, inputs: HealthInputs<'a>) -> Vec<Condition> {
        let asking = inputs.config.providers.each().map(|provider| conditions::of_provider(inputs, provider));
        join_all(asking).await.into_iter().flatten().collect()
    }
}
