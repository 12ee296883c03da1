//! Plans and observes the data that recipes and groups declare. The steps of its nodes claim it.

mod conditions;
pub(super) mod plan;
mod survivors;

use async_trait::async_trait;
use muster_api::Condition;
use muster_plan::{ResourceChange, ResourceVerb, Risk};
use muster_types::{NodeName, ResourceKind};

use super::resource::{HealthInputs, PlanInputs, RemovalInputs, Resource, ResourcePlan, WithNodes};
use crate::EngineError;

pub(super) struct Data;

#[async_trait]
impl<'a> Resource<WithNodes<'a>> for Data {
    type Seen = plan::Found;

    async fn observe(&self, inputs: PlanInputs<'a>) -> Result<Self::Seen, EngineError> {
        let config = &inputs.engine.config;
        let survivors = survivors::find(config, inputs.prepared).await?;
        Ok(plan::Found { foreign: plan::observe(config, inputs.desired_state, inputs.prepared).await, survivors })
    }

    fn plan(&self, inputs: PlanInputs<'a>, seen: Self::Seen) -> Result<ResourcePlan, EngineError> {
        plan::plan(&inputs.engine.config, inputs.prepared, &seen).map(ResourcePlan::of)
    }

    async fn plan_removal(&self, inputs: RemovalInputs<'a>) -> Vec<ResourceChange> {
        let mut changes = Vec::new();
        for record in inputs.deleted() {
            changes.extend(record.data.claims.keys().map(|name| deleted(ResourceKind::Data, name, &record.name)));
        }
        changes
    }

    async fn conditions(&self, inputs: HealthInputs<'a>) -> Vec<Condition> {
        let kept = inputs.file.map(|file| conditions::of_kept_data(file, inputs.observation)).unwrap_or_default();
        [conditions::of_places(inputs), kept].concat()
    }
}

pub(super) fn deleted(kind: ResourceKind, name: &str, node: &NodeName) -> ResourceChange {
    let change = ResourceChange::new(ResourceVerb::Remove, kind, name, "it is deleted with the machine");
    change.on(node).with_risk(Risk::LOSES_DATA)
}
