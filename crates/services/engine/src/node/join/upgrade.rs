//! Upgrades the agent of one node. The new agent returns to the former one by itself unless the owner reaches it.

use std::time::Duration;

use muster_api::StatusReply;
use muster_api::upgrade::script;
use muster_provider::{IDENTIFIED_TAG, Machine};
use muster_stdx::Backoff;
use muster_types::upgrade::{RELEASE, is_newer};
use muster_types::{MachineId, Phase};
use tokio::time::{Instant, timeout};

use crate::EngineError;
use crate::agents::script::NodeScript;
use crate::node::context::NodeRun;
use crate::planning::upgrade::may_have_older_agent;
use crate::run::fault::{Fault, Stop};

const FIRST_PAUSE: Duration = Duration::from_millis(20);
const TRY_AGAIN: &str = "remove the cause, and run `muster up` again; `--limit` can leave the node out";

/// Returns the status of an agent that speaks this program's protocol. A node that has returned with an older agent is upgraded.
pub(crate) async fn require_protocol(node: &mut NodeRun<'_>, status: StatusReply) -> Result<StatusReply, Stop> {
    if status.speaks_protocol() && !(node.record.is_upgrading && status.needs_upgrade()) {
        record_release(node, &status);
        return Ok(status);
    }
    if !status.needs_upgrade() {
        node.record.is_upgrading = true;
        node.save().await?;
        return Err(newer_agent(&status.version).into());
    }
    if let Some(machine) = machine_with_agent_update(node) {
        return Box::pin(in_place(node, &machine)).await;
    }

    node.record.is_upgrading = true;
    node.save().await?;
    let cause = failure(node).await.unwrap_or_else(|| "its machine has started with another program".to_owned());
    Err(restored(&status, &cause).into())
}

/// The node's machine, if its agent can be replaced while the machine keeps running.
pub(crate) fn machine_with_agent_update(node: &NodeRun<'_>) -> Option<MachineId> {
    let machine = node.machine.as_ref().map(|machine| &machine.id).or(node.record.machine.as_ref())?;
    node.run.config.providers.of(machine).capabilities().agent_update.map(|_| machine.clone())
}

/// Replaces the running agent by this program, and returns the status of the new one.
pub(crate) async fn in_place(node: &mut NodeRun<'_>, machine: &MachineId) -> Result<StatusReply, Stop> {
    node.run.emitter.phase(node.name(), Phase::Joining, &format!("the upgrade of its agent to {RELEASE}"), "").await;
    node.record.is_upgrading = true;
    node.save().await?;
    keep_former(node).await?;

    let provider = node.run.config.providers.of(machine);
    if let Err(stop) = node.run.ask("update the agent", || provider.update_agent(machine)).await {
        if status(node).await.is_some_and(|status| status.needs_upgrade()) {
            run(node, "put_back_former").await.ok();
        }
        return Err(stop);
    }
    let status = wait_for_new_agent(node).await?;
    record_release(node, &status);
    node.save().await?;
    Ok(status)
}

/// Prepares a node that gets its program from its provider for a restart, which is also an upgrade.
pub(crate) async fn before_restart(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    if machine_with_agent_update(node).is_none() && status(node).await.is_some_and(|status| status.needs_upgrade()) {
        keep_former(node).await?;
    }
    Ok(())
}

/// Called before a machine is started or rebooted. If its agent may be older, that is also an upgrade, whose failure must not
/// get the machine replaced. A start with this program is refused if it would replace a newer agent.
pub(crate) async fn before_boot(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let newer = node.record.agent_release.as_deref().filter(|release| is_newer(release));
    if let Some(release) = newer.filter(|_| machine_with_agent_update(node).is_none()) {
        return Err(newer_agent(release).into());
    }
    // A host that refuses or misses the log-in gets no program, and must stay due for an upgrade when it returns.
    let is_out_of_reach = |machine: &Machine| machine.diagnosis.is_some() && !machine.tags.contains_key(IDENTIFIED_TAG);
    let gets_program = machine_with_agent_update(node).is_none() || !node.machine.as_ref().is_some_and(is_out_of_reach);
    if gets_program && may_have_older_agent(&node.record) && !node.record.is_upgrading {
        node.record.is_upgrading = true;
        node.save().await?;
    }
    Ok(())
}

/// Completes the record of a node whose agent needs no upgrade, as after a run that was killed during one.
pub(crate) async fn update_record(node: &mut NodeRun<'_>, status: &StatusReply) -> Result<(), EngineError> {
    let is_recorded = !node.record.is_upgrading && node.record.agent_release.as_ref() == Some(&status.version);
    if is_recorded || node.record.revision == 0 || status.needs_upgrade() || !status.speaks_protocol() {
        return Ok(());
    }
    record_release(node, status);
    node.save().await
}

/// `None` if its agent does not answer.
pub(crate) async fn status(node: &NodeRun<'_>) -> Option<StatusReply> {
    timeout(node.run.config.limits.ask, node.link().ok()?.status()).await.ok()?.ok()
}

pub(crate) fn record_release(node: &mut NodeRun<'_>, status: &StatusReply) {
    node.record.agent_release = Some(status.version.clone());
    node.record.is_upgrading = false;
}

async fn wait_for_new_agent(node: &mut NodeRun<'_>) -> Result<StatusReply, Stop> {
    let limits = &node.run.config.limits;
    let mut backoff =
        Backoff::new(FIRST_PAUSE.min(limits.pause_first), limits.pause_longest).until(Instant::now() + limits.reach);
    loop {
        match status(node).await {
            Some(status) if !status.needs_upgrade() => return Ok(status),
            // Without a recorded failure, the former agent has not ended yet.
            Some(status) if let Some(cause) = failure(node).await => return Err(restored(&status, &cause).into()),
            Some(_) | None => {}
        }
        let Some(pause) = backoff.pause_before_deadline() else {
            let message = format!("no agent of release {RELEASE} answered within {} s", limits.reach.as_secs());
            let hint = format!("see `muster logs {} --console`; {TRY_AGAIN}", node.name());
            return Err(Fault::timeout(message, hint).into());
        };
        tokio::time::sleep(pause).await;
    }
}

async fn keep_former(node: &NodeRun<'_>) -> Result<(), Stop> {
    let failed = |cause| Fault::new(format!("its agent was not upgraded, since it cannot be kept: {cause}"), TRY_AGAIN);
    Ok(run(node, "keep_running_agent").await.map(drop).map_err(failed)?)
}

/// Why the node has returned to its former agent, if it has.
async fn failure(node: &NodeRun<'_>) -> Option<String> {
    run(node, "print_failure").await.ok().filter(|cause| !cause.is_empty())
}

/// Calls a function of `upgrade.sh`, and returns its last line.
async fn run(node: &NodeRun<'_>, function: &str) -> Result<String, String> {
    let link = node.link().map_err(|_| "it has no address")?;
    match NodeScript::new(&script(function), node.run.config.limits.reach).output(&*link).await {
        Ok(output) if output.code == 0 => Ok(output.last_line),
        Ok(output) => Err(output.last_line),
        Err(error) => Err(error.to_string()),
    }
}

fn restored(former: &StatusReply, cause: &str) -> Fault {
    let message =
        format!("the upgrade to {RELEASE} has failed, and its agent of {} runs again: {cause}", former.version);
    Fault::new(message, TRY_AGAIN)
}

fn newer_agent(release: &str) -> Fault {
    let message = format!("its agent has release {release}, and this program has {RELEASE}");
    Fault {
        is_untouched: true,
        ..Fault::new(message, format!("install release {release} here; an agent is never downgraded"))
    }
}
