//! Plans and observes the VPN, whose record is in [`crate::providers::vpn`].

mod conditions;
pub(crate) mod fixed_addresses;
pub(super) mod plan;

use async_trait::async_trait;
use muster_api::Condition;
use muster_plan::{ResourceChange, ResourceVerb, Risk};
use muster_types::ResourceKind;

use super::resource::{HealthInputs, PlanInputs, RemovalInputs, Resource, ResourcePlan, WithNodes};
use crate::EngineError;
use crate::planning::orders::{Allocated, Orders, VpnOrders};
use crate::providers::vpn::Vpn;

pub(super) struct PrivateNetwork;

#[async_trait]
impl<'a> Resource<WithNodes<'a>> for PrivateNetwork {
    type Seen = (plan::SiteNetworks, Allocated);

    async fn observe(&self, inputs: PlanInputs<'a>) -> Result<Self::Seen, EngineError> {
        let config = &inputs.engine.config;
        let sites = plan::site_networks(config, inputs.desired_state, inputs.prepared).await;
        Ok((sites, fixed_addresses::observe(config).await?))
    }

    fn plan(&self, inputs: PlanInputs<'a>, (sites, addresses): Self::Seen) -> Result<ResourcePlan, EngineError> {
        let mut warnings = Vec::new();
        let mut changes = plan::changes(&inputs.engine.config, inputs.prepared, &sites, &mut warnings)?;
        changes.extend(fixed_addresses::additions(&addresses, inputs.prepared));
        let unused = fixed_addresses::unused(addresses, &inputs.prepared.vpn);
        changes.extend(unused.iter().map(fixed_addresses::removal));
        Ok(ResourcePlan { warnings, orders: Some(Orders::Vpn(VpnOrders { unused })), ..ResourcePlan::of(changes) })
    }

    async fn plan_removal(&self, inputs: RemovalInputs<'a>) -> Vec<ResourceChange> {
        let Some(network) = inputs.config.providers.vpn().and_then(Vpn::known) else { return Vec::new() };
        let people = network.people.iter().filter(|(_, person)| !person.is_removed);
        let people: Vec<&str> = people.map(|(name, _)| name.as_str()).collect();
        let reason = if people.is_empty() {
            "its tunnels end".to_owned()
        } else {
            format!("its tunnels end, and the profiles of {} stop working", people.join(", "))
        };
        let mut changes = vec![
            ResourceChange::new(ResourceVerb::Remove, ResourceKind::Network, "vpn", reason)
                .with_risk(Risk::INTERRUPTS_WORK),
        ];
        // The provider releases them with everything else, even if they cannot be listed now.
        let addresses = fixed_addresses::observe(inputs.config).await.unwrap_or_default();
        changes.extend(addresses.iter().map(fixed_addresses::removal));
        changes
    }

    async fn conditions(&self, inputs: HealthInputs<'a>) -> Vec<Condition> {
        let network = inputs.config.providers.vpn().and_then(Vpn::known);
        network.iter().map(|network| conditions::condition(network, inputs.replies)).collect()
    }
}
