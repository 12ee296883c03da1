//! Gives hubs in clouds public addresses that outlast a stop, since profiles and invited machines cannot be told another.

use std::collections::BTreeSet;

use muster_plan::{ResourceChange, ResourceVerb, Risk};
use muster_provider::{FixedAddress, PUBLIC_ADDRESS_TAG, ProviderError};
use muster_types::{NodeName, Phase, ResourceKind};

use super::plan::VpnPlan;
use crate::node::context::NodeRun;
use crate::node::machine::{record_running, wait_running};
use crate::planning::prepared::Prepared;
use crate::run::fault::Stop;
use crate::{EngineConfig, EngineError, SelectedProvider};

/// Those that the cluster has, each with its provider.
pub(crate) type Allocated = Vec<(SelectedProvider, FixedAddress)>;

pub(crate) async fn observe(config: &EngineConfig) -> Result<Allocated, EngineError> {
    let mut all = Allocated::new();
    for provider in config.providers.each() {
        let Some(cloud) = provider.capabilities().fixed_addresses else { continue };
        let listed = cloud.fixed_addresses().await.map_err(failed(&provider, "list its fixed addresses"))?;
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

pub(crate) async fn release(unused: &Allocated) -> Result<(), EngineError> {
    for (provider, address) in unused {
        let cloud = provider.capabilities().fixed_addresses.expect("this provider has listed it");
        cloud.release_address(address).await.map_err(failed(provider, "release a fixed address"))?;
    }
    Ok(())
}

/// Gives the machine of a hub its fixed address, or takes that away. One without a public address gets none.
pub(super) async fn set(node: &mut NodeRun<'_>, is_wanted: bool) -> Result<(), Stop> {
    let Some(machine) = node.machine.clone() else { return Ok(()) };
    let provider = node.run.config.providers.of(&machine.id);
    let cloud = provider.capabilities().fixed_addresses;
    let Some(cloud) = cloud.filter(|_| machine.tags.contains_key(PUBLIC_ADDRESS_TAG)) else { return Ok(()) };

    node.enter(Phase::Booting, "its public address").await;
    let id = provider.own_id(&machine.id);
    if is_wanted {
        node.run.ask("give it a fixed address", || cloud.attach_address(node.name(), &id)).await?;
    } else {
        let all = node.run.ask("list the fixed addresses", || cloud.fixed_addresses()).await?;
        for address in all.iter().filter(|address| address.node == *node.name()) {
            node.run.ask("release its fixed address", || cloud.release_address(address)).await?;
        }
    }
    let machine = wait_running(node, &machine.id).await?;
    record_running(node, machine).await
}

fn failed(provider: &SelectedProvider, operation: &'static str) -> impl FnOnce(ProviderError) -> EngineError {
    move |source| EngineError::Provider { provider: provider.name().to_owned(), operation, source: Box::new(source) }
}
