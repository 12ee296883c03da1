//! Gives a machine in a cloud the open ports that it had before a reverted edit.

use muster_doc::Tree;
use muster_provider::EditedSettings;
use muster_types::MachineId;

use crate::EngineConfig;
use crate::compile::DesiredNode;
use crate::resources::cloud::calls::within;

/// `former` includes the settings of the cluster. The error says why the machine's ports differ from them.
pub(crate) async fn restore_ports(
    config: &EngineConfig,
    machine: &MachineId,
    former: Option<&Tree>,
    reverted: &DesiredNode,
) -> Result<(), String> {
    let provider = config.providers.of(machine);
    let cloud = provider.capabilities().cloud_resources.filter(|_| provider.name() == reverted.provider);
    let Some(cloud) = cloud else { return Ok(()) };

    let machine = provider.own_id(machine);
    let edit = EditedSettings { former, new: reverted.settings.as_ref(), is_reverted: true };
    within(config.limits.provider_call, cloud.open_ports_of(&machine, edit)).await.map_err(|error| error.to_string())
}
