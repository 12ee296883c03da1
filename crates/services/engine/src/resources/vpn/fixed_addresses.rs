//! Plans public addresses of hubs in clouds that outlast a stop, since profiles and invited machines cannot be told another.

use std::collections::BTreeSet;

use muster_plan::{ResourceChange, ResourceVerb, Risk};
use muster_provider::FixedAddress;
use muster_types::{NodeName, ResourceKind};

use crate::planning::orders::Allocated;
use crate::planning::prepared::Prepared;
use crate::planning::vpn::VpnPlan;
use crate::{EngineConfig, EngineError, SelectedProvider};

pub(crate) async fn observe(config: &EngineConfig) -> Result<Allocated, EngineError> {
    let mut all = Allocated::new();
    for provider in config.providers.each() {
        let Some(cloud) = provider.capabilities().fixed_addresses else { continue };
        let listed = cloud
            .fixed_addresses()
            .await
            .map_err(EngineError::provider(provider.name(), "list its fixed addresses"))?;
        all.extend(listed.into_iter().map(|address| (provider.clone(), address)));
    }
    Ok(all)
}

/// Those of nodes that are no such hub, and second ones that a lost reply has left.
pub(crate) fn unused(mut all: Allocated, plan: &VpnPlan) -> Allocated {
    all.sort_by_key(|(_, address)| address.machine.is_none());
    let mut wanted: BTreeSet<&NodeName> = plan.fixed.iter().collect();
    all.retain(|(_, address)| !wanted.remove(&address.node));
    all
}

pub(crate) fn additions(all: &Allocated, prepared: &Prepared) -> Vec<ResourceChange> {
    let is_done = |node: &NodeName| {
        let tunnel = prepared.vpn.stored.as_ref().and_then(|stored| stored.members.get(node)?.tunnel.as_ref());
        tunnel.is_some_and(|tunnel| tunnel.is_fixed) || all.iter().any(|(_, address)| address.node == *node)
    };
    let addition = |node: &NodeName| {
        let reason = "a fixed public address, which also costs money while the hub is stopped";
        entry(ResourceVerb::Add, node, reason)
            .with_risk(Risk::INTERRUPTS_WORK.only_if(prepared.observation.machine(node).is_some()))
    };
    prepared.vpn.fixed.iter().filter(|node| !is_done(node)).map(addition).collect()
}

pub(crate) fn removal((_, FixedAddress { node, address, .. }): &(SelectedProvider, FixedAddress)) -> ResourceChange {
    entry(ResourceVerb::Remove, node, &format!("the fixed public address {address} is released"))
        .with_risk(Risk::INTERRUPTS_WORK)
}

fn entry(verb: ResourceVerb, node: &NodeName, reason: &str) -> ResourceChange {
    ResourceChange::new(verb, ResourceKind::Network, format!("vpn/{node}"), reason)
}
