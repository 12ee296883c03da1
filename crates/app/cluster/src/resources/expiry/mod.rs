//! Observes whether a cluster will be removed at its expiry. The engine plans and records that time.

use async_trait::async_trait;
use muster_api::StatusDocument;
use muster_app::error::Failure;

use super::resource::{HealthInputs, PlanInputs, RemovalInputs, Resource, ResourcePlan};
use crate::health::deadlines;

pub(super) struct Expiry;

#[async_trait]
impl Resource for Expiry {
    type Seen<'a> = ();

    async fn observe<'a>(&self, _: &PlanInputs<'a, '_>) -> Result<Self::Seen<'a>, Failure> {
        Ok(())
    }

    fn plan<'a>(&self, _: &PlanInputs<'a, '_>, (): Self::Seen<'a>) -> Result<ResourcePlan<'a>, Failure> {
        Ok(ResourcePlan::default())
    }

    fn plan_removal<'a>(&self, _: &RemovalInputs<'a, '_>) -> ResourcePlan<'a> {
        ResourcePlan::default()
    }

    async fn conditions(&self, inputs: HealthInputs<'_>, status: &mut StatusDocument) -> Result<(), Failure> {
        status.conditions.extend(deadlines::of_expiry(inputs.cluster, status.used_at, inputs.context));
        Ok(())
    }
}
