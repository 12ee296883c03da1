//! Installs the updates of a node's packages.

use std::time::Duration;

use muster_types::Phase;

use crate::compile::Hook;
use crate::node::context::NodeRun;
use crate::node::drain;
use crate::run::fault::Stop;

/// A shell script. With the argument `list`, it prints the packages that have an update.
pub const UPDATE_SCRIPT: &str = include_str!("update.sh");

const INSTALL_LIMIT: Duration = Duration::from_hours(2);

/// Returns whether the node needs a reboot afterwards, or cannot tell.
pub(super) async fn install(node: &mut NodeRun<'_>) -> Result<bool, Stop> {
    node.enter(Phase::Configuring, "the update of its packages").await;
    let command = format!("set -- install\n{UPDATE_SCRIPT}");
    let hook = Hook { on: vec![node.name().clone()], command, timeout: INSTALL_LIMIT };
    drain::run_hook(node, "update", &hook, INSTALL_LIMIT).await?;
    let link = node.link()?;
    let status = tokio::time::timeout(node.run.config.limits.ask, link.status()).await.ok().and_then(Result::ok);
    Ok(status.is_none_or(|status| status.reboot_reason() != Some("")))
}
