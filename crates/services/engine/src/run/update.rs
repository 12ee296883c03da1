//! Installs the updates of a node's packages, or leaves an update or a reboot to its recipe.

use std::time::Duration;

use muster_types::Phase;
use muster_types::shell::quote;

use crate::compile::{Hook, HookKind};
use crate::node::context::NodeRun;
use crate::node::drain::{self, Reason};
use crate::run::fault::{Fault, Stop};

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

/// Runs the hook `when_idle`. `reason` says whether the node is to reboot or to update itself.
pub(super) async fn defer(node: &mut NodeRun<'_>, reason: Reason) -> Result<(), Stop> {
    let mut hooks = drain::hooks_of(node, HookKind::WhenIdle)?;
    let machine = node.machine.as_ref().map(|machine| &machine.id);
    let obstacle = if hooks.len() != 1 {
        Some("it needs one recipe with the hook `when_idle`, such as `slurm/compute`")
    } else if drain::hooks_of(node, HookKind::Drain)?.len() > 1 || !drain::hooks_of(node, HookKind::Stop)?.is_empty() {
        Some("the hooks of its other recipes would not run")
    } else if machine.is_some_and(|id| node.run.config.providers.diskless(id).is_some()) {
        Some("it runs from memory, and Muster has to prepare its boot")
    } else {
        None
    };
    if let Some(obstacle) = obstacle {
        let hint = "omit `--when-idle`; `--drain-timeout` sets how long the command waits";
        return Err(Fault::new(format!("it cannot restart by itself: {obstacle}"), hint).into());
    }

    let mut hook = hooks.remove(0);
    let variables = if reason == Reason::Update {
        drain::run_hooks(node, HookKind::Update, reason).await?;
        format!("MUSTER_REASON=update MUSTER_UPDATE={}", quote(UPDATE_SCRIPT))
    } else {
        "MUSTER_REASON=reboot".to_owned()
    };
    hook.command = format!("export {variables}\n{}", hook.command);
    drain::run_hook(node, HookKind::WhenIdle.as_str(), &hook, hook.timeout).await
}
