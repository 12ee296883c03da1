//! Installs the updates of a node's packages, or leaves an update or a reboot to its recipe.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_store::NodeRecord;
use muster_types::shell::quote;
use muster_types::{NodeName, OneLine, Phase};

use crate::agents::link::AgentLink;
use crate::agents::script::{NodeScript, Output};
use crate::compile::{Hook, HookKind};
use crate::node::context::NodeRun;
use crate::node::drain::{self, Reason};
use crate::run::fault::{Fault, Stop};

const INSTALL_LIMIT: Duration = Duration::from_hours(2);
const SEARCH_LIMIT: Duration = Duration::from_mins(1);

/// A shell script that prints `desktop USER` or `terminal USER` for each person who is logged in.
pub const SESSIONS_SCRIPT: &str = include_str!("sessions.sh");

/// A shell script. With the argument `list`, it prints the packages that have an update.
pub fn update_script() -> String {
    muster_cloudinit::host::script(include_str!("update.sh"))
}

/// Gives the nodes that an earlier update may have broken the first stages, so that their failure spares the others.
pub(super) fn unfinished_first<'a>(
    stages: Vec<Vec<&'a NodeName>>,
    records: &BTreeMap<NodeName, NodeRecord>,
) -> Vec<Vec<&'a NodeName>> {
    let is_unfinished = |node: &&NodeName| records.get(*node).is_some_and(NodeRecord::has_unfinished_update);
    let (first, later): (Vec<Vec<_>>, Vec<Vec<_>>) =
        stages.into_iter().map(|stage| stage.into_iter().partition(is_unfinished)).unzip();
    first.into_iter().chain(later).filter(|stage| !stage.is_empty()).collect()
}

/// Names the units and programs that still use a replaced file.
pub(super) async fn warn_of_old_code(node: &NodeRun<'_>, link: &dyn AgentLink) {
    let search = format!("set -- old\n{}", update_script());
    let message = match NodeScript::new(&search, SEARCH_LIMIT).output(link).await {
        Ok(Output { code: 0, stdout, .. }) => {
            let names: Vec<&str> = stdout.lines().filter_map(|line| line.strip_prefix("old ")).collect();
            if names.is_empty() {
                return;
            }
            format!("old code still runs in {}; restart these, or reboot the node", OneLine(&names.join(", ")))
        }
        _ => "it is unknown whether programs still run old code; `--dry-run` searches again".to_owned(),
    };
    node.run.emitter.warn(Some(node.name()), message).await;
}

/// Returns whether the node needs a reboot afterwards, or cannot tell.
pub(super) async fn install(node: &mut NodeRun<'_>) -> Result<bool, Stop> {
    node.run.emitter.phase(node.name(), Phase::Configuring, "the update of its packages", "").await;
    let command = format!("set -- install\n{}", update_script());
    let hook = Hook { on: vec![node.name().clone()], each: false, command, timeout: INSTALL_LIMIT };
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
        format!("MUSTER_REASON=update MUSTER_UPDATE={}", quote(&update_script()))
    } else {
        "MUSTER_REASON=reboot".to_owned()
    };
    hook.command = format!("export {variables} MUSTER_SESSIONS={}\n{}", quote(SESSIONS_SCRIPT), hook.command);
    drain::run_hook(node, HookKind::WhenIdle.as_str(), &hook, hook.timeout).await
}
