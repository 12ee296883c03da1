//! Plans and observes the cluster's rules in the firewalls of existing hosts.

mod conditions;
pub(crate) mod observe;
mod plan;

use async_trait::async_trait;
use futures_util::future::join_all;
use muster_api::Condition;
use muster_plan::{ResourceChange, ResourceVerb};
use muster_types::ResourceKind;

use super::resource::{HealthInputs, PlanInputs, RemovalInputs, Resource, ResourcePlan, WithNodes};
use crate::EngineError;
use crate::compile::DesiredNode;
use crate::inspect::foreign_data::host_of;
use crate::planning::orders::Orders;
use crate::providers::vpn::Vpn;
use observe::Peers;
use plan::FirewallPlan;

pub(super) struct HostFirewalls;

#[async_trait]
impl<'a> Resource<WithNodes<'a>> for HostFirewalls {
    type Seen = observe::Firewalls;

    async fn observe(&self, inputs: PlanInputs<'a>) -> Result<Self::Seen, EngineError> {
        Ok(observe::for_plan(&inputs.engine.config, inputs.prepared).await)
    }

    fn plan(&self, inputs: PlanInputs<'a>, seen: Self::Seen) -> Result<ResourcePlan, EngineError> {
        let FirewallPlan { changes, orders, warnings } = plan::plan(&inputs.engine.config, inputs.prepared, &seen);
        Ok(ResourcePlan { warnings, orders: Some(Orders::HostFirewalls(orders)), ..ResourcePlan::of(changes) })
    }

    async fn plan_removal(&self, inputs: RemovalInputs<'a>) -> Vec<ResourceChange> {
        let network = inputs.config.providers.vpn().and_then(Vpn::known);
        let peers = Peers::current(inputs.observation, network.as_deref());
        join_all(inputs.desired.iter().map(|node| removal(inputs, node, &peers))).await.into_iter().flatten().collect()
    }

    async fn conditions(&self, inputs: HealthInputs<'a>) -> Vec<Condition> {
        let network = inputs.config.providers.vpn().and_then(Vpn::known);
        let peers = Peers::current(inputs.observation, network.as_deref());
        let asking = inputs.firewalls_of.iter().map(|node| conditions::of_host(inputs, node, &peers));
        join_all(asking).await.into_iter().flatten().collect()
    }
}

/// A host without `open_firewall` is read too, since it may have the rules of an earlier file.
async fn removal(inputs: RemovalInputs<'_>, node: &DesiredNode, peers: &Peers<'_>) -> Option<ResourceChange> {
    let hosts = inputs.config.providers.existing_hosts()?;
    let host = host_of(node).filter(|_| inputs.observation.machine(&node.name).is_some())?;
    match observe::read(hosts, host, inputs.config.limits.list).await {
        Ok(firewall) if firewall.own.is_empty() => None,
        Ok(firewall) => {
            let reason = format!("no longer allow {}", peers.traffic(&firewall.own));
            Some(plan::listed(ResourceVerb::Remove, node, &firewall, reason))
        }
        Err(cause) => {
            let reason = format!("any rules that Muster has added are removed; they cannot be listed: {cause}");
            Some(ResourceChange::new(ResourceVerb::Remove, ResourceKind::Firewall, format!("{}/*", node.name), reason))
        }
    }
}
