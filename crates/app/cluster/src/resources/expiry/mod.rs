//! Observes whether a cluster will be removed at its expiry. The engine plans and records that time.

pub mod check;
pub mod pending;
pub mod text;

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_engine::Resource;

use super::resource::{AroundNodes, HealthInputs, PlanInputs, RemovalInputs, ResourcePlan};
use crate::resources::deadlines;

pub(super) struct Expiry;

#[async_trait]
impl<'a, 'p> Resource<AroundNodes<'a, 'p>> for Expiry {
    type Seen = ();

    async fn observe(&self, _: &'p PlanInputs<'a, 'p>) -> Result<Self::Seen, Failure> {
        Ok(())
    }

    fn plan(&self, _: &'p PlanInputs<'a, 'p>, (): Self::Seen) -> Result<ResourcePlan<'a>, Failure> {
        Ok(ResourcePlan::default())
    }

    async fn plan_removal(&self, _: &'p RemovalInputs<'a, 'p>) -> ResourcePlan<'a> {
        ResourcePlan::default()
    }

    async fn conditions(&self, inputs: HealthInputs<'p>) -> Result<(), Failure> {
        inputs.status.conditions.extend(deadlines::of_expiry(inputs.cluster, inputs.status.used_at, inputs.context));
        Ok(())
    }
}
