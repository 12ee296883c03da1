//! Observes the networks that providers give their machines.

mod conditions;

use async_trait::async_trait;
use muster_api::Condition;
use muster_plan::{ResourceChange, ResourceVerb};
use muster_types::{ResourceKind, Timestamp};

use super::resource::{HealthInputs, PlanInputs, RemovalInputs, Resource, ResourcePlan, WithNodes};
use crate::EngineError;

pub(super) struct Networks;

#[async_trait]
impl<'a> Resource<WithNodes<'a>> for Networks {
    type Seen = ();

    async fn observe(&self, _: PlanInputs<'a>) -> Result<Self::Seen, EngineError> {
        // The list of machines has their addresses.
        Ok(())
    }

    fn plan(&self, _: PlanInputs<'a>, (): Self::Seen) -> Result<ResourcePlan, EngineError> {
        // A provider creates its network with the first machine.
        Ok(ResourcePlan::default())
    }

    async fn plan_removal(&self, inputs: RemovalInputs<'a>) -> Vec<ResourceChange> {
        let reason = "the addresses and networks that this provider has created for the cluster are released";
        let providers = inputs.config.providers.each().filter(|provider| !provider.keeps_machines());
        providers
            .map(|provider| ResourceChange::new(ResourceVerb::Remove, ResourceKind::Network, provider.name(), reason))
            .collect()
    }

    async fn conditions(&self, inputs: HealthInputs<'a>) -> Vec<Condition> {
        conditions::of_network(inputs.nodes, inputs.replies, Timestamp::now()).into_iter().collect()
    }
}
