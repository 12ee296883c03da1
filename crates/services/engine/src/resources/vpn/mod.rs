//! Plans, changes and observes the VPN, whose addresses and tunnels are in `members::vpn`.

mod conditions;

use async_trait::async_trait;
use muster_api::Condition;
use muster_plan::{ResourceChange, ResourceVerb, Risk};
use muster_types::ResourceKind;

use super::resource::{HealthInputs, PlanInputs, RemovalInputs, Resource, ResourcePlan};
use crate::EngineError;
use crate::members::vpn::{Vpn, plan, run};
use crate::resources::orders::{Execution, Orders, Stage};

pub(super) struct PrivateNetwork;

#[async_trait]
impl Resource for PrivateNetwork {
    type Seen = plan::SiteNetworks;

    async fn observe(&self, inputs: PlanInputs<'_>) -> Result<Self::Seen, EngineError> {
        Ok(plan::site_networks(&inputs.engine.config, inputs.desired_state, inputs.prepared).await)
    }

    fn plan(&self, inputs: PlanInputs<'_>, seen: Self::Seen) -> Result<ResourcePlan, EngineError> {
        let mut warnings = Vec::new();
        let changes = plan::changes(&inputs.engine.config, inputs.prepared, &seen, &mut warnings)?;
        Ok(ResourcePlan { warnings, orders: Some(Box::new(Self)), ..ResourcePlan::of(changes) })
    }

    async fn plan_removal(&self, inputs: RemovalInputs<'_>) -> Vec<ResourceChange> {
        let Some(network) = inputs.config.providers.vpn().and_then(Vpn::known) else { return Vec::new() };
        let people = network.people.iter().filter(|(_, person)| !person.is_removed);
        let people: Vec<&str> = people.map(|(name, _)| name.as_str()).collect();
        let reason = if people.is_empty() {
            "its tunnels end".to_owned()
        } else {
            format!("its tunnels end, and the profiles of {} stop working", people.join(", "))
        };
        vec![
            ResourceChange::new(ResourceVerb::Remove, ResourceKind::Network, "vpn", reason)
                .with_risk(Risk::INTERRUPTS_WORK),
        ]
    }

    async fn conditions(&self, inputs: HealthInputs<'_>) -> Vec<Condition> {
        let network = inputs.config.providers.vpn().and_then(Vpn::known);
        network.iter().map(|network| conditions::condition(network, inputs.replies)).collect()
    }
}

#[async_trait]
impl Orders for PrivateNetwork {
    async fn apply(&self, stage: Stage, execution: &Execution<'_>) -> Result<(), EngineError> {
        let Execution { context, vpn, desired, reports, .. } = *execution;
        match stage {
            Stage::Begin => run::begin(context, vpn, desired, reports).await,
            Stage::AfterNodes => run::finish(context, vpn, reports.replies).await,
            Stage::BeforeNodes | Stage::End => Ok(()),
        }
    }
}
