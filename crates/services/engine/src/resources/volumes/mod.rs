//! Plans and observes volumes. The steps of their nodes create and grow them.

mod conditions;
mod plan;

use async_trait::async_trait;
use muster_api::{Condition, VolumeStatus};
use muster_plan::ResourceChange;
use muster_types::ResourceKind;

use super::data::deleted;
use super::resource::{HealthInputs, PlanInputs, RemovalInputs, Resource, ResourcePlan, WithNodes};
use crate::EngineError;
use crate::compile::Compiled;
use crate::inspect::observe::volumes_of;

pub(super) struct Volumes;

#[async_trait]
impl<'a> Resource<WithNodes<'a>> for Volumes {
    type Seen = plan::Storage;

    async fn observe(&self, inputs: PlanInputs<'a>) -> Result<Self::Seen, EngineError> {
        Ok(plan::observe(&inputs.engine.config, inputs.prepared).await)
    }

    fn plan(&self, inputs: PlanInputs<'a>, seen: Self::Seen) -> Result<ResourcePlan, EngineError> {
        plan::plan(inputs.prepared, &seen).map(ResourcePlan::of)
    }

    async fn plan_removal(&self, inputs: RemovalInputs<'a>) -> Vec<ResourceChange> {
        let mut changes = Vec::new();
        for record in inputs.deleted() {
            changes.extend(volumes_of(record).keys().map(|name| deleted(ResourceKind::Volume, name, &record.name)));
        }
        changes
    }

    async fn conditions(&self, inputs: HealthInputs<'a>) -> Vec<Condition> {
        observe(inputs).into_iter().map(|(_, condition)| condition).collect()
    }
}

/// Reads the answers of the agents, and asks nobody.
pub(crate) fn observe(inputs: HealthInputs<'_>) -> Vec<(VolumeStatus, Condition)> {
    conditions::all(inputs.file.into_iter().flat_map(Compiled::volumes), inputs.node_conditions, inputs.replies)
}
