//! Reads the security groups of a cluster outside a run.

use muster_provider::{CloudResources, ProviderError, SecurityGroup};

use super::apply::within;
use crate::EngineConfig;
use crate::compile::DesiredNode;
use crate::inspect::preflight::add_to_batches;
use crate::members::vpn::Vpn;
use crate::members::vpn::plan::hub_port;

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
