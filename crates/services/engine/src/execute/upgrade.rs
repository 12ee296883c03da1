//! Carries out the planned upgrade of one node, in place or by a restart.

use muster_types::Phase;

use crate::execute::node_operations::reboot_and_check_if;
use crate::node::context::NodeRun;
use crate::node::join::upgrade::{in_place, machine_with_agent_update, record_release, status};
use crate::run::fault::{Fault, Stop};

/// The health checks of a node do not decide about an agent that is replaced in place: they test software that keeps running.
pub(crate) async fn upgrade(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let Some(status) = status(node).await else {
        return Err(Fault::new("its agent does not answer", "`muster status` shows why").into());
    };
    if !status.needs_upgrade() {
        record_release(node, &status);
        return Ok(node.save().await?);
    }
    if let Some(machine) = machine_with_agent_update(node) {
        return in_place(node, &machine).await.map(drop);
    }

    // A node that fails already must not hold up the run that is to repair it.
    let was_healthy = node.record.phase == Phase::Ready && status.health.is_none_or(|health| health.failing.is_empty());
    node.record.agent_release = Some(status.version);
    reboot_and_check_if(node, was_healthy && node.desired.is_some()).await
}
