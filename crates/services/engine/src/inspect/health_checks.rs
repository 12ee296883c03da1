//! Runs the health checks of existing nodes, for `up`, `plan`, `drift`, `explain` and `status`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use muster_api::{Check, CheckEvent, CheckKind, CheckState, ConfigPhase, StatusReply, check_text};
use muster_provider::Machine;
use muster_store::NodeRecord;
use muster_types::{MachineId, NodeName, Phase, SignedDuration, Timestamp};
use tokio::time::{Instant, timeout_at};

use crate::agents::link::Agents;
use crate::agents::link::{AgentLink, LinkError, LinkStream};
use crate::agents::ping::{PING_TIMEOUT, ping};
use crate::compile::{ExternalChecks, Members};
use crate::config::EngineConfig;
use crate::desired_state::DesiredState;
use crate::inspect::facts::Reports;
use crate::inspect::probes::Target;

/// How long to wait for checks. If all pass at once, neither limit matters.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CheckTimeouts {
    /// A check fails if it keeps failing for this long.
    fails_for: Duration,
    /// A check without a result after this time has not passed.
    answer_longest: Duration,
}

/// For commands that act on the result: long enough for a service that is being restarted, and for commands the same time
/// that agents allow while a node becomes ready.
pub(crate) const FOR_DECISIONS: CheckTimeouts =
    CheckTimeouts { fails_for: Duration::from_secs(2), answer_longest: Duration::from_secs(30) };
/// For commands that only show the result.
pub(crate) const FOR_DISPLAY: CheckTimeouts =
    CheckTimeouts { fails_for: Duration::from_millis(300), answer_longest: Duration::from_secs(5) };
/// How long services may take to start after the machine has started.
const STARTUP_TIME: SignedDuration = SignedDuration::from_mins(5);
/// Maximum number of requests for the checks of one node if connections break.
const TRIES_MAX: u32 = 3;
/// Pause between two external checks.
const PAUSE: Duration = Duration::from_millis(200);

/// Failing checks by node, each with its reason: `port 80: connection refused`. Healthy nodes are not included.
pub(crate) type Failing = BTreeMap<NodeName, Vec<String>>;

/// The provider's remark about a running machine, for example that the kernel has killed a process on it.
pub(crate) fn remark(machine: Option<&Machine>) -> Option<&str> {
    machine?.detail.as_deref().filter(|detail| !detail.is_empty())
}

/// Whether the health checks of a node may fail only because its machine has just started: they have not passed since then.
pub(crate) fn is_starting(status: &StatusReply) -> bool {
    let has_passed = status.health.as_ref().is_some_and(|health| health.has_passed);
    !has_passed && status.booted_at + STARTUP_TIME > Timestamp::now()
}

/// What is needed to run the checks of a cluster's nodes.
pub(crate) struct CheckInputs<'a> {
    pub(crate) desired_state: &'a dyn DesiredState,
    pub(crate) members: &'a Members,
    pub(crate) reports: Reports<'a>,
    pub(crate) agents: &'a Agents,
}

/// The checks of one node.
#[derive(Clone)]
struct Subject {
    node: NodeName,
    agent: Arc<dyn AgentLink>,
    machine: MachineId,
    address: IpAddr,
    checks: Vec<Check>,
    outside: Option<ExternalChecks>,
}

/// Runs the checks of these nodes, except nodes on which they need not pass, because they are not configured, do not answer
/// or are drained. Runs concurrently with timeouts; if all checks pass, each node gets one request.
pub(crate) async fn diagnose(
    config: &EngineConfig,
    ground: &CheckInputs<'_>,
    nodes: &[&NodeName],
    patience: CheckTimeouts,
) -> Failing {
    let subjects: Vec<Subject> = nodes.iter().filter_map(|node| ground.subject(node)).collect();
    let asked = subjects.into_iter().map(|subject| async move {
        let failing = subject.failing(config, patience).await;
        (subject.node, failing)
    });
    let queries_max = config.queries_max().await;
    let mut found: Failing = stream::iter(asked).buffer_unordered(queries_max).collect().await;
    found.retain(|_, failing| !failing.is_empty());
    found
}

/// Runs each check of a node by itself, and returns those that do not pass soon.
pub(crate) async fn failing_checks(config: &EngineConfig, ground: &CheckInputs<'_>, node: &NodeName) -> Vec<CheckKind> {
    let Some(all) = ground.subject(node) else { return Vec::new() };
    let mut attempts = Vec::new();
    for check in all.checks.clone() {
        let one = Subject { checks: vec![check.clone()], outside: None, ..all.clone() };
        attempts.push(async move { (!one.failing(config, FOR_DISPLAY).await.is_empty()).then_some(check.kind) });
    }
    join_all(attempts).await.into_iter().flatten().collect()
}

/// Gives these checks of a node the longest of their timeouts to pass. Returns the failing ones.
pub(crate) async fn wait_for_checks(
    config: &EngineConfig,
    record: &NodeRecord,
    checks: &[Check],
    outside: Option<&ExternalChecks>,
) -> Vec<String> {
    failing_for(config, record, (checks, outside), Duration::MAX).await
}

/// The same, but no check may fail for longer than the `limit`.
pub(crate) async fn failing_for(
    config: &EngineConfig,
    record: &NodeRecord,
    (checks, outside): (&[Check], Option<&ExternalChecks>),
    limit: Duration,
) -> Vec<String> {
    let (Some(machine), Some(&address)) = (record.machine.clone(), record.addresses.first()) else {
        return vec!["it has no address".to_owned()];
    };
    let timeouts = checks.iter().map(|check| Duration::from_millis(check.timeout_ms));
    let longest = timeouts.chain(outside.map(|outside| outside.timeout)).max().unwrap_or_default();
    let patience =
        CheckTimeouts { fails_for: longest.min(limit), answer_longest: longest.max(FOR_DECISIONS.answer_longest) };

    let agent = config.links.node(&record.name, address);
    let subject = Subject {
        node: record.name.clone(),
        agent,
        machine,
        address,
        checks: checks.to_vec(),
        outside: outside.cloned(),
    };
    subject.failing(config, patience).await
}

/// Whether the health checks of a node should pass; not while it is being set up or drained.
pub(crate) fn should_pass(node: &NodeName, Reports { observation, replies }: Reports<'_>) -> bool {
    let is_at_work = observation
        .records
        .get(node)
        .is_some_and(|record| matches!(record.phase, Phase::Ready | Phase::Failed) && record.drained.is_none());
    let Some(Ok(status)) = replies.get(node) else { return false };
    is_at_work
        && status.speaks_protocol()
        && status.config.as_ref().is_some_and(|config| config.phase == ConfigPhase::Done)
}

impl CheckInputs<'_> {
    fn subject(&self, node: &NodeName) -> Option<Subject> {
        if !should_pass(node, self.reports) {
            return None;
        }
        let rendered = self.desired_state.render(node, self.members).ok()?;
        let machine = self.reports.observation.machine(node)?;
        Some(Subject {
            node: node.clone(),
            agent: Arc::clone(self.agents.get(node)?),
            machine: machine.id.clone(),
            address: *machine.addresses.first()?,
            checks: rendered.checks,
            outside: rendered.outside,
        })
    }
}

impl Subject {
    async fn failing(&self, config: &EngineConfig, patience: CheckTimeouts) -> Vec<String> {
        let (seen_inside, seen_outside) = tokio::join!(self.seen_inside(patience), self.seen_outside(config, patience));
        seen_inside.into_iter().chain(seen_outside).collect()
    }

    async fn seen_inside(&self, patience: CheckTimeouts) -> Vec<String> {
        let link = &self.agent;
        let mut failing = Vec::new();
        if self.checks.iter().any(|check| check.kind == CheckKind::Ping) {
            match tokio::time::timeout(PING_TIMEOUT, ping(|| link.ping())).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => failing.push(format!("ping: {error}")),
                Err(_) => failing.push("ping: no answer".to_owned()),
            }
        }
        let asked = self.checks.iter().filter(|check| !matches!(check.kind, CheckKind::Ping | CheckKind::Agent));
        // The deadline below has to come first, since the agent would report a slow check as failed.
        let timeout_ms = u64::try_from(patience.answer_longest.saturating_mul(2).as_millis()).unwrap_or(u64::MAX);
        let asked: Vec<Check> =
            asked.map(|check| Check { timeout_ms, stable_ms: 0, kind: check.kind.clone() }).collect();
        if asked.is_empty() {
            return failing;
        }
        let deadline = Instant::now() + patience.answer_longest;
        let mut tries = 0;
        loop {
            tries += 1;
            let heard = match timeout_at(deadline, link.checks(&asked)).await {
                Ok(Ok(events)) => listen(events, &asked, deadline, patience).await,
                Ok(Err(error)) => Err(error),
                Err(_) => Err(LinkError::Unreachable { reason: "no answer".to_owned() }),
            };
            match heard {
                Ok(found) => {
                    failing.extend(found);
                    return failing;
                }
                // A broken connection says nothing about the node's services.
                Err(error) if tries < TRIES_MAX && error.is_temporary() => {}
                Err(error) => {
                    failing.push(format!("its health checks cannot be run: {error}"));
                    return failing;
                }
            }
        }
    }

    async fn seen_outside(&self, config: &EngineConfig, patience: CheckTimeouts) -> Option<String> {
        let outside = self.outside.as_ref()?;
        let dialer = config.providers.of(&self.machine).dialer();
        let target = Target { name: self.node.as_str(), address: self.address, dialer: dialer.as_ref() };
        let mut until: Option<Instant> = None;
        loop {
            let missed = target.round(outside).await?;
            if Instant::now() >= *until.get_or_insert_with(|| Instant::now() + patience.fails_for) {
                return Some(format!("{} from here: {}", missed.probe, missed.reason));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// The current state of one check.
enum CheckProgress {
    Unanswered,
    Passed,
    Failing { since: Instant, words: String },
}

/// Follows the checks until all have passed, one has failed for too long, or the time is up. Returns the failing ones.
async fn listen(
    mut events: LinkStream<CheckEvent>,
    checks: &[Check],
    deadline: Instant,
    patience: CheckTimeouts,
) -> Result<Vec<String>, LinkError> {
    let mut standings: Vec<CheckProgress> = checks.iter().map(|_| CheckProgress::Unanswered).collect();
    let mut broken = None;
    loop {
        let failing = standings.iter().filter_map(|standing| match standing {
            CheckProgress::Failing { since, .. } => Some(*since + patience.fails_for),
            _ => None,
        });
        let until = failing.min().unwrap_or(deadline).min(deadline);
        let event = match timeout_at(until, events.next()).await {
            Ok(Some(Ok(event))) => event,
            Ok(Some(Err(error))) => {
                broken = Some(error);
                break;
            }
            Ok(None) => {
                broken = Some(LinkError::Unreachable {
                    reason: "the connection was closed before the checks finished".to_owned(),
                });
                break;
            }
            Err(_) => break,
        };
        let is_last = event.state == CheckState::Failed;
        let Some(standing) = standings.get_mut(event.index) else { continue };
        *standing = match (event.state, &*standing) {
            (CheckState::Passed, _) => CheckProgress::Passed,
            (_, before) => {
                let since = if let CheckProgress::Failing { since, .. } = before { *since } else { Instant::now() };
                CheckProgress::Failing {
                    since,
                    words: format!("{}: {}", event.check, event.reason.unwrap_or_default()),
                }
            }
        };
        if is_last {
            break;
        }
    }
    let is_all_well = standings.iter().all(|standing| matches!(standing, CheckProgress::Passed));
    let slow = standings.iter().zip(checks).filter(|(standing, _)| matches!(standing, CheckProgress::Unanswered));
    let slow = slow.map(|(_, check)| check_text::describe(&check.kind));
    let slow = slow.map(|name| check_text::without_result(&name, patience.answer_longest)).collect();
    let failing = standings.into_iter().filter_map(|standing| match standing {
        CheckProgress::Failing { words, .. } => Some(words),
        _ => None,
    });
    let failing: Vec<String> = failing.collect();
    match broken {
        _ if is_all_well || !failing.is_empty() => Ok(failing),
        Some(error) => Err(error),
        None => Ok(slow),
    }
}
