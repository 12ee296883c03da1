//! Gives a hub of the VPN its fixed public address, or releases that.

use muster_provider::PUBLIC_ADDRESS_TAG;
use muster_types::Phase;

use crate::node::context::NodeRun;
use crate::node::machine::{record_running, wait_running};
use crate::run::fault::Stop;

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
