//! Repeats the external health checks of a node until they pass.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use muster_api::{Check, CheckKind, CheckState};
use muster_stdx::Backoff;
use muster_types::Phase;
use tokio::time::{Instant, timeout};

use crate::agents::link::AgentLink;
use crate::compile::ExternalChecks;
use crate::inspect::probes::{FailedProbe, Target};
use crate::node::context::NodeRun;
use crate::run::fault::{Fault, Stop};

/// A quick start is noticed early; a slow one is probed at most once a second.
const PAUSE_FIRST: Duration = Duration::from_millis(20);
const PAUSE_LONGEST: Duration = Duration::from_secs(1);

/// Returns when all probes have passed in one round, or in all rounds during the required time. The timeout counts from
/// the first failure.
pub(crate) async fn run_external_checks(
    node: &mut NodeRun<'_>,
    link: &Arc<dyn AgentLink>,
    outside: &ExternalChecks,
) -> Result<(), Stop> {
    let ExternalChecks { ping, ports, urls, databases, .. } = outside;
    if !ping && ports.is_empty() && urls.is_empty() && databases.is_empty() {
        return Ok(());
    }
    let Some(address) = node.record.addresses.first().copied() else {
        return Err(Fault::new("it has no address", "check the network settings of the provider").into());
    };
    let providers = &node.run.config.providers;
    let dialer =
        node.record.machine.as_ref().map_or_else(|| providers.dialer(), |machine| providers.of(machine).dialer());
    let target = Target { name: node.name().as_str(), address, dialer: dialer.as_ref() };
    let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_LONGEST);
    let mut deadline: Option<Instant> = None;
    let mut reported = String::new();
    let mut passes_since: Option<Instant> = None;
    loop {
        node.run.hold.check()?;
        let Some(missed) = target.round(outside).await else {
            let passes_for = passes_since.get_or_insert_with(Instant::now).elapsed();
            if passes_for >= outside.stable {
                return Ok(());
            }
            tokio::time::sleep(outside.stable.saturating_sub(passes_for).min(PAUSE_LONGEST)).await;
            continue;
        };
        passes_since = None;
        let until = *deadline.get_or_insert_with(|| Instant::now() + outside.timeout);
        // One last round runs when the time is up.
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(diagnose_failure(node, missed, link, outside.timeout).await.into());
        }
        let message = format!("{}: {}", missed.probe, missed.reason);
        if reported != message {
            node.enter(Phase::Checking, &message).await;
            reported = message;
        }
        tokio::time::sleep(backoff.pause().min(left)).await;
    }
}

/// Asks the agent to run the same check, to distinguish a service that is down from a network problem.
async fn diagnose_failure(
    node: &NodeRun<'_>,
    missed: FailedProbe,
    link: &Arc<dyn AgentLink>,
    limit: Duration,
) -> Fault {
    let FailedProbe { probe, seen_from_node, reason } = missed;
    let witness = match seen_from_node {
        Some(kind) => timeout(node.run.config.limits.ask, ask(link, kind)).await.ok().flatten(),
        None => None,
    };
    let seen = match witness {
        Some(Ok(())) => "; on the node itself it passes".to_owned(),
        Some(Err(reason)) => format!("; on the node itself: {reason}"),
        None => String::new(),
    };
    let text = format!("check {probe} did not pass from here within {} s: {reason}{seen}", limit.as_secs_f32());
    let hint = "look at the node's services with `muster exec`, or raise the `timeout` of the health check";
    Fault { step: Some(format!("check {probe}")), ..Fault::new(text, hint) }
}

/// Runs one check on the agent and returns its result. `None`: the agent cannot be reached.
async fn ask(link: &Arc<dyn AgentLink>, kind: CheckKind) -> Option<Result<(), String>> {
    let mut events = link.checks(&[Check { kind, timeout_ms: 0, stable_ms: 0 }]).await.ok()?;
    while let Some(Ok(event)) = events.next().await {
        match event.state {
            CheckState::Passed => return Some(Ok(())),
            CheckState::Failed => return Some(Err(event.reason.unwrap_or_default())),
            CheckState::Waiting => {}
        }
    }
    None
}
