//! Closes the ports that a reverted edit has opened on a machine in a cloud.

use muster_doc::Tree;
use muster_types::MachineId;

use super::apply::within;
use crate::EngineConfig;
use crate::compile::DesiredNode;

/// `former` includes the settings of the cluster. The error says why the machine's ports differ from them.
pub(in crate::resources) async fn close_added_ports(
    config: &EngineConfig,
    machine: &MachineId,
    former: Option<&Tree>,
    reverted: &DesiredNode,
) -> Result<(), String> {
    let provider = config.providers.of(machine);
    let cloud = provider.capabilities().cloud_resources.filter(|_| provider.name() == reverted.provider);
    let Some(cloud) = cloud else { return Ok(()) };

    let machine = provider.own_id(machine);
    let call = cloud.limit_open_ports(&machine, reverted.settings.as_ref(), former);
    let has_all = within(config.limits.provider_call, call).await.map_err(|error| error.to_string())?;
    if has_all { Ok(()) } else { Err("what the edit has removed from `open` stays closed".to_owned()) }
}
