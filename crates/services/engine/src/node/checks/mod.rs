//! Runs the health checks of a new node, the last step before it is ready.

mod external;
pub(crate) mod gate;
pub(crate) mod services;
pub(crate) mod watch;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use muster_api::{Check, CheckEvent, CheckKind, CheckState, check_text};
use muster_stdx::Backoff;
use muster_types::Phase;
use tokio::time::Instant;

use crate::agents::link::{AgentLink, LinkError};
use crate::agents::ping::{PING_TIMEOUT, ping};
use crate::compile::Rendered;
use crate::inspect::health_checks::remark;
use crate::node::context::NodeRun;
use crate::node::volumes::presence;
use crate::run::fault::{Fault, Stop};

/// How often the machine's state is queried from the provider while a check does not pass.
const MACHINE_POLL_INTERVAL: Duration = Duration::from_secs(1);
const PAUSE_FIRST: Duration = Duration::from_millis(20);
const PAUSE_LONGEST: Duration = Duration::from_secs(1);

/// Pings are sent from here, the agent runs all other checks. The check `agent` is skipped, since the agent has just
/// reported the end of the configuration.
pub(crate) async fn run_checks(
    node: &mut NodeRun<'_>,
    link: &Arc<dyn AgentLink>,
    rendered: &Rendered,
) -> Result<(), Stop> {
    Box::pin(presence::wait_until_mounted(node, rendered)).await?;
    let Rendered { checks, outside, .. } = rendered;
    let pings = checks.iter().filter(|check| check.kind == CheckKind::Ping).map(|check| check.timeout_ms).min();
    let asked = |check: &&Check| !matches!(check.kind, CheckKind::Ping | CheckKind::Agent);
    let asked: Vec<Check> = checks.iter().filter(asked).cloned().collect();
    if pings.is_none() && asked.is_empty() && outside.is_none() {
        return Ok(());
    }
    node.enter(Phase::Checking, "").await;
    if let Some(timeout_ms) = pings {
        ping_agent(node, link, Duration::from_millis(timeout_ms)).await?;
    }
    if !asked.is_empty() {
        request_checks(node, link, &asked).await?;
    }
    if let Some(outside) = outside {
        Box::pin(external::run_external_checks(node, link, outside)).await?;
    }
    Ok(())
}

/// Whether to run its reloads before waiting for its checks: they fail, and not because the node is still starting.
pub(crate) fn needs_reload(node: &NodeRun<'_>) -> bool {
    node.tally.applied == 0 && !node.action.failing.is_empty() && !node.is_starting
}

async fn ping_agent(node: &mut NodeRun<'_>, link: &Arc<dyn AgentLink>, limit: Duration) -> Result<(), Stop> {
    let deadline = Instant::now() + limit;
    let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_LONGEST).until(deadline);
    let mut reported = String::new();
    loop {
        let reason = match tokio::time::timeout(PING_TIMEOUT, ping(|| link.ping())).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no answer".to_owned(),
        };
        let Some(pause) = backoff.pause_before_deadline() else {
            return Err(failed("ping", &reason, limit).into());
        };
        emit_if_changed(node, &mut reported, format!("ping: {reason}")).await;
        tokio::time::sleep(pause).await;
    }
}

/// Repeats the request if the connection breaks, until the longest timeout of a check is over.
async fn request_checks(node: &mut NodeRun<'_>, link: &Arc<dyn AgentLink>, checks: &[Check]) -> Result<(), Stop> {
    let longest = checks.iter().map(|check| check.timeout_ms.saturating_add(check.stable_ms)).max().unwrap_or_default();
    let limit = Duration::from_millis(longest) + node.run.config.limits.ask;
    let deadline = Instant::now() + limit;
    let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_LONGEST).until(deadline);
    let mut reported = String::new();
    loop {
        node.run.hold.check()?;
        let asked = tokio::time::timeout_at(deadline, request_checks_once(node, link, checks, &mut reported)).await;
        let error = match asked {
            Ok(Ok(None)) => return Ok(()),
            Ok(Ok(Some(fault))) => return Err(fault.into()),
            Ok(Err(error)) if error.is_temporary() => error.to_string(),
            Ok(Err(error)) => return Err(failed("of the agent", &error.to_string(), limit).into()),
            Err(_) if reported.is_empty() => "no answer".to_owned(),
            Err(_) => format!("no answer since \"{reported}\""),
        };
        let Some(pause) = backoff.pause_before_deadline() else {
            return Err(failed("of the agent", &error, limit).into());
        };
        emit_if_changed(node, &mut reported, format!("its agent: {error}")).await;
        node.wait_for_agent(pause).await?;
    }
}

/// Returns `None` when all have passed.
async fn request_checks_once(
    node: &mut NodeRun<'_>,
    link: &Arc<dyn AgentLink>,
    checks: &[Check],
    reported: &mut String,
) -> Result<Option<Fault>, LinkError> {
    let mut events = link.checks(checks).await?;
    let mut passed = BTreeSet::new();
    let mut remarked = None;
    let mut look_at = Instant::now() + MACHINE_POLL_INTERVAL;
    loop {
        // No event is lost by the timeout: the next call returns it.
        let Ok(event) = tokio::time::timeout_at(look_at, events.next()).await else {
            let remark = node.machine_problem(node.run.moment()).await;
            if remark.is_some() && remark != remarked {
                remarked = remark;
                emit_waiting(node, reported).await;
            }
            look_at = Instant::now() + MACHINE_POLL_INTERVAL;
            continue;
        };
        let Some(event) = event else { break };
        let CheckEvent { index, check, state, reason } = event?;
        let reason = reason.unwrap_or_default();
        match state {
            CheckState::Passed => drop(passed.insert(index)),
            CheckState::Waiting => emit_if_changed(node, reported, format!("{check}: {reason}")).await,
            CheckState::Failed => {
                let limit = checks.get(index).map(|check| Duration::from_millis(check.timeout_ms));
                return Ok(Some(failed(&check, &reason, limit.unwrap_or_default())));
            }
        }
    }
    if passed.len() == checks.len() {
        return Ok(None);
    }
    Err(LinkError::Unreachable { reason: "the connection was closed before the checks finished".to_owned() })
}

async fn emit_if_changed(node: &mut NodeRun<'_>, reported: &mut String, message: String) {
    if *reported != message {
        emit_waiting(node, &message).await;
        *reported = message;
    }
}

/// Reports what the node waits for, if known, and any problem of its machine.
async fn emit_waiting(node: &mut NodeRun<'_>, message: &str) {
    let remark = remark(node.machine.as_ref()).map(|remark| format!("its machine: {remark}"));
    let known = Some(message).filter(|message| !message.is_empty()).into_iter().chain(remark.as_deref());
    node.enter(Phase::Checking, &known.collect::<Vec<_>>().join("; ")).await;
}

fn failed(check: &str, reason: &str, limit: Duration) -> Fault {
    let (reason, remedy) = check_text::split_remedy(reason);
    let message = if reason.is_empty() { String::new() } else { format!(": {reason}") };
    let hint = "look at the node's services with `muster exec`, or raise the check's `timeout`";
    let reason = format!("check {check} did not pass within {} s{message}", limit.as_secs_f32());
    Fault { step: Some(format!("check {check}")), ..Fault::new(reason, remedy.unwrap_or(hint)) }
}
