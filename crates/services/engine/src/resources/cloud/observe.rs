//! Reads what a cluster has in clouds besides machines.

use std::collections::BTreeSet;

use muster_plan::Verb;
use muster_provider::{
    Abandoned, CloudLocation, CloudResources, MachineBatch, MachineChoice, ProviderError, SecurityGroup,
};
use muster_types::NodeName;

use super::calls::{ABANDONED_TIMEOUT, within};
use super::routes;
use crate::compile::DesiredNode;
use crate::inspect::preflight::{add_to_batches, is_selected};
use crate::planning::prepared::Prepared;
use crate::providers::vpn::Vpn;
use crate::resources::vpn::plan::hub_port;
use crate::{EngineConfig, EngineError};

/// What one cloud reports for a plan.
pub(in crate::resources) struct CloudObservation {
    pub(super) provider: String,
    pub(super) has_machines: bool,
    pub(super) groups: Vec<SecurityGroup>,
    pub(super) new_machines: Option<NewMachines>,
    pub(super) warnings: BTreeSet<String>,
    pub(super) abandoned: Result<Vec<Abandoned>, ProviderError>,
}

pub(super) struct NewMachines {
    /// What the cloud would create, and how many of each.
    pub(super) choices: Vec<(MachineChoice, usize)>,
    pub(super) location: CloudLocation,
}

pub(super) async fn for_plan(
    config: &EngineConfig,
    prepared: &Prepared,
    expires: bool,
) -> Result<Vec<CloudObservation>, EngineError> {
    let mut clouds = Vec::new();
    for selected in config.providers.each() {
        let cloud = selected.capabilities().cloud_resources;
        let Some(cloud) = cloud.filter(|_| is_selected(config, &selected, &prepared.desired)) else { continue };
        let provider = selected.name();
        cloud.set_hub_port(hub_port(prepared.vpn.wanted.as_ref(), provider, &prepared.desired));
        let has_machines = prepared.observation.machines.keys().any(|id| config.providers.of(id).name() == provider);
        let (all, new) = batches(provider, prepared);

        let asking = async {
            let groups = cloud.security_groups(&all, &new).await?;
            let new_machines = if new.is_empty() { None } else { Some(new_machines(cloud, &new).await?) };
            let mut warnings = BTreeSet::from_iter(cloud.warnings(&all, &new, expires).await);
            if !has_machines {
                warnings.extend(routes::unreachable_first(provider, cloud, &prepared.plan, &prepared.desired).await);
            }
            let abandoned = within(ABANDONED_TIMEOUT, cloud.abandoned()).await;
            Ok(CloudObservation {
                provider: provider.to_owned(),
                has_machines,
                groups,
                new_machines,
                warnings,
                abandoned,
            })
        };
        let seen = within(config.limits.provider_call, Box::pin(asking)).await;
        clouds.push(seen.map_err(EngineError::provider(provider, "report its account and its firewall rules"))?);
    }
    Ok(clouds)
}

async fn new_machines(cloud: &dyn CloudResources, new: &[MachineBatch]) -> Result<NewMachines, ProviderError> {
    let mut choices = Vec::new();
    for batch in new {
        match cloud.choice_for(batch).await {
            // The preflight check reports all wrong settings at once.
            Err(error) if !error.is_temporary() => {}
            choice => choices.push((choice?, batch.count)),
        }
    }
    Ok(NewMachines { choices, location: cloud.location().await? })
}

/// All machines that the provider is to have, and the new ones among them.
fn batches(provider: &str, prepared: &Prepared) -> (Vec<MachineBatch>, Vec<MachineBatch>) {
    let made = prepared.plan.actions().iter().filter(|action| matches!(action.verb, Verb::Create | Verb::Replace));
    let made: BTreeSet<&NodeName> = made.map(|action| &action.node).collect();
    let of = |is_included: &dyn Fn(&DesiredNode) -> bool| {
        let mut batches = Vec::new();
        for node in prepared.desired.iter().filter(|node| node.provider == provider && is_included(node)) {
            add_to_batches(&mut batches, node, 1);
        }
        batches
    };
    (of(&|_| true), of(&|node| made.contains(&node.name)))
}

/// The groups that exist, each with the rules that the nodes of the applied file need.
pub(super) async fn security_groups(
    config: &EngineConfig,
    provider: &str,
    cloud: &dyn CloudResources,
    desired: &[DesiredNode],
) -> Result<Vec<SecurityGroup>, ProviderError> {
    let network = config.providers.vpn().and_then(Vpn::known).filter(|network| !network.is_ending);
    cloud.set_hub_port(hub_port(network.as_deref(), provider, desired));

    let mut batches = Vec::new();
    for node in desired.iter().filter(|node| node.provider == provider) {
        add_to_batches(&mut batches, node, 1);
    }
    within(config.limits.firewall, cloud.security_groups(&batches, &[])).await
}
