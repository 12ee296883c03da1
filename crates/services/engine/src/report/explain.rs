//! Explains why a node is in its state: what it waits for, the evidence, the likely cause, and what to do.

use muster_api::{
    Condition, ConfigPhase, EventBody, GOSSIP_PORT, HealthReport, NodeStatus, PeerReport, StatusReply, StepOutcome,
    check_text,
};
use muster_provider::{Machine, MachineState};
use muster_store::NodeRecord;
use muster_types::{ClusterName, NodeName, Phase, ResourceKind, Timestamp};
use schemars::JsonSchema;
use serde::Serialize;

use crate::agents::link::LinkError;
use crate::desired_state::DesiredState;
use crate::inspect::facts::{Reports, agents, ask_agents, query_agents};
use crate::inspect::health_checks::remark;
use crate::inspect::observe::observe_available;
use crate::inspect::peer_reports::peer_reports;
use crate::planning::{recorded_nodes, wording};
use crate::report::causes;
use crate::{Engine, EngineError};

/// Version of the JSON form.
pub const EXPLANATION_VERSION: u32 = 1;
/// How many events are searched for those of the node.
const EVENTS_SEARCHED: usize = 5_000;
const EVENTS_SHOWN_MAX: usize = 5;
const CONSOLE_LINES: usize = 5;

/// Why a node is in its state.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize)]
pub struct Explanation {
    pub version: u32,
    pub cluster: ClusterName,
    pub node: NodeName,
    /// The existing host that it is on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    pub phase: Phase,
    /// In the phase `draining`: its work has moved away completely.
    pub drained: bool,
    pub since: Timestamp,
    /// What the node waits for; empty if it does not wait.
    pub waiting_for: String,
    /// Observations, newest last.
    pub evidence: Vec<String>,
    /// The same, with their times apart from the text.
    pub observations: Vec<Evidence>,
    /// The likely cause.
    pub cause: String,
    /// What to do about it.
    pub remedy: String,
}

#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize)]
#[schemars(rename = "NodeEvidence")]
pub struct Evidence {
    /// Null for what was observed just now.
    pub at: Option<Timestamp>,
    pub text: String,
    /// The text with the time.
    #[serde(skip)]
    line: String,
}

impl Evidence {
    fn current(text: String) -> Self {
        Self { at: None, line: text.clone(), text }
    }

    fn logged(at: Timestamp, text: String) -> Self {
        Self { at: Some(at), line: format!("{} {text}", at.strftime("%Y-%m-%d %H:%M:%S")), text }
    }
}

impl Engine {
    /// Returns `None` if the node has neither a record nor a machine. Changes nothing. Without a desired state, the last known
    /// results of its health checks are used.
    pub async fn explain(
        &self,
        cluster: &ClusterName,
        desired_state: Option<&dyn DesiredState>,
        node: &NodeName,
    ) -> Result<Option<Explanation>, EngineError> {
        let status = match desired_state {
            Some(desired_state) => self.status_with_health(desired_state, Some(node)).await?,
            None => self.status(cluster).await?,
        };
        let Some(seen) = status.nodes.iter().find(|seen| seen.name == *node) else { return Ok(None) };
        let observation = observe_available(&self.config, cluster).await?.partial()?;
        let machine = observation.machine(node);
        let mut agents = agents(&self.config, &observation);
        let mut replies = ask_agents(&self.config, &agents).await;
        agents.retain(|name, _| name == node && matches!(replies.get(name), Some(Ok(_))));
        // The search for drift gets no answer if a file is on a mount that hangs.
        replies.extend(query_agents(&self.config, &agents).await.into_iter().filter(|(_, reply)| reply.is_ok()));
        let reply = replies.get(node);
        let peers = peer_reports(&replies, std::iter::once(node)).remove(node).unwrap_or_default();
        let mut evidence = vec![Evidence::current(match machine {
            Some(machine) => {
                let detail = machine.detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default();
                let state = format!("{:?}", machine.state).to_lowercase();
                let is_lost = machine.state == MachineState::Removing && machine.diagnosis.is_some();
                format!(
                    "the provider lists machine {} as {}{detail}",
                    machine.id,
                    if is_lost { "lost" } else { &state }
                )
            }
            None => "the provider lists no machine for it".to_owned(),
        })];
        evidence.extend(reply.map(summary).map(Evidence::current));
        evidence.extend(seen.health.iter().map(checked));
        let faults = super::machine::of_node(node, &status.conditions);
        evidence.extend(faults.iter().map(|fault| Evidence::current(fault.to_string())));
        evidence.extend(peers.words().map(Evidence::current));
        evidence.extend(peers.reasons.iter().cloned().map(Evidence::current));
        let silent = machine.is_some() && !matches!(reply, Some(Ok(_)));
        if let Some(machine) = machine.filter(|_| silent) {
            let console =
                self.config.providers.of(&machine.id).console(&machine.id, CONSOLE_LINES).await.unwrap_or_default();
            evidence.extend(console.into_iter().map(|line| Evidence::current(format!("console: {line}"))));
        }
        let events = self.config.store.events(cluster, EVENTS_SEARCHED).await;
        let events = events.map_err(EngineError::store("read the event log"))?;
        // Events of an earlier cluster with the same name are skipped.
        let begun = observation.cluster.as_ref().map(|record| record.created_at);
        let ours = events.iter().filter(|event| begun.is_none_or(|begun| event.at >= begun));
        let reported: Vec<_> =
            ours.filter_map(|event| Some(Evidence::logged(event.at, words(&event.body, node)?))).collect();
        evidence.extend(reported.into_iter().rev().take(EVENTS_SHOWN_MAX).rev());
        let redactor = self.config.redactor.clone();
        for Evidence { text, line, .. } in &mut evidence {
            redactor.clean(line);
            redactor.clean(text);
        }
        let desired = desired_state.map(|described| recorded_nodes(described, &observation)).unwrap_or_default();
        let is_cause = |fault: &&&Condition| match seen.phase {
            Phase::Ready => fault.is_outage() || matches!(reply, Some(Ok(status)) if status.drifted.is_empty()),
            // A broken disk explains failing steps and checks.
            _ => fault.is_outage() && fault.kind != ResourceKind::Host,
        };
        let (cause, remedy) = causes::of_data(seen, &replies)
            .or_else(|| causes::of_server(cluster, seen, &status.nodes, &desired))
            .or_else(|| faults.first().filter(is_cause).map(|fault| (fault.cause.clone(), fault.remedy.clone())))
            .or_else(|| causes::named_by_checks(cluster, seen))
            .unwrap_or_else(|| diagnose(seen, Reports { observation: &observation, replies: &replies }));
        Ok(Some(Explanation {
            version: EXPLANATION_VERSION,
            cluster: cluster.clone(),
            node: node.clone(),
            host: None,
            phase: seen.phase,
            drained: seen.drained,
            since: seen.since,
            waiting_for: seen.waiting_for.clone(),
            evidence: evidence.iter().map(|found| found.line.clone()).collect(),
            observations: evidence,
            cause,
            remedy,
        }))
    }
}

/// The likely cause of a node's state, and the remedy.
pub(super) fn diagnose(node: &NodeStatus, Reports { observation, replies }: Reports<'_>) -> (String, String) {
    // The cluster is named explicitly, since the current folder may contain the file of another cluster.
    let target = format!("{} -c {}", node.name, observation.name);
    let (record, machine) = (observation.records.get(&node.name), observation.machine(&node.name));
    let reply = replies.get(&node.name);
    let of_peers = reply.zip(node.peers.as_ref()).and_then(|(reply, peers)| doubted(&target, peers, reply));
    of_peers.unwrap_or_else(|| {
        likely_cause_and_remedy(&target, &Known { phase: node.phase, reason: &node.reason, record, machine, reply })
    })
}

/// Describes an event if it is relevant to the node's problems.
fn words(body: &EventBody, of: &NodeName) -> Option<String> {
    match body {
        EventBody::Failed { node: Some(node), message, .. } if node == of => Some(format!("failed: {message}")),
        EventBody::Warning { node: Some(node), message } if node == of => Some(message.clone()),
        EventBody::Called { order, node: Some(node), error: Some(error), .. } if node == of => {
            Some(format!("{order}: {error}"))
        }
        EventBody::Phase { node, phase: Phase::Ready, .. } if node == of => Some("it was ready".to_owned()),
        EventBody::Health { condition, .. } if condition.key() == (ResourceKind::Node, of.as_str()) => {
            Some(format!("{}: {}", condition.state.as_str(), condition.cause))
        }
        _ => None,
    }
}

fn summary(reply: &Result<StatusReply, LinkError>) -> String {
    let status = match reply {
        Ok(status) => status,
        Err(error) => return format!("its agent: {error}"),
    };
    let Some(config) = &status.config else {
        return "its agent answers, but the node was not configured yet".to_owned();
    };
    let done = config.steps.iter().filter(|step| matches!(step.outcome, StepOutcome::Done | StepOutcome::Unchanged));
    let (done, all) = (done.count(), config.steps.len());
    let at = config.steps.iter().find(|step| matches!(step.outcome, StepOutcome::Running | StepOutcome::Failed));
    let at = at.map(|step| {
        let detail = step.detail.as_ref().map(|detail| format!(" ({detail})")).unwrap_or_default();
        let outcome = format!("{:?}", step.outcome).to_lowercase();
        format!("; {} is {outcome}{detail}", step.id)
    });
    format!("its agent answers: {done} of {all} steps are done{}", at.unwrap_or_default())
}

fn checked(health: &HealthReport) -> Evidence {
    let at = health.at.strftime("%Y-%m-%d %H:%M:%S");
    let (result, checks) = match health.failing.as_slice() {
        [] => ("its health checks passed", String::new()),
        slow if check_text::are_unknown(slow) => ("a health check was too slow", format!(": {}", slow.join("; "))),
        failing => ("a health check failed", format!(": {}", failing.join("; "))),
    };
    Evidence { at: Some(health.at), text: format!("{result}{checks}"), line: format!("{result} at {at}{checks}") }
}

/// The likely cause and remedy if the peers see the node differently than this machine does.
fn doubted(node: &str, peers: &PeerReport, reply: &Result<StatusReply, LinkError>) -> Option<(String, String)> {
    let found = |cause: &str, remedy: String| Some((cause.to_owned(), remedy));
    let view = match reply {
        Ok(status) => status.membership.as_ref()?,
        Err(error) if error.is_temporary() && peers.is_seen() => {
            let remedy = "check the network between this machine and the node".to_owned();
            return found("it cannot be reached from this machine, but other nodes see it alive", remedy);
        }
        Err(_) => return None,
    };
    if peers.asked == 0 || peers.news().is_none() {
        return None;
    }
    let port = view.place.as_ref().map_or(GOSSIP_PORT, |place| place.port);
    if peers.stream_only > 0 {
        let remedy = format!("allow UDP port {port} to and from the node");
        return found("UDP packets to it are lost: it answers other nodes by TCP but not by UDP", remedy);
    }
    if !peers.is_seen() && peers.suspect == 0 {
        let remedy = format!("allow TCP and UDP port {port} between the nodes, then run `muster up`");
        return found("it is cut off from the other nodes, but not from this machine", remedy);
    }
    if view.health_score > 0 {
        let remedy = format!("check its load with `muster exec {node} -- top -b -n 1`");
        return found("it answers other nodes too late: it or its network is overloaded", remedy);
    }
    let remedy = "check the network between it and the nodes that suspect it".to_owned();
    found("some nodes reach it and others do not: packets are lost in one direction", remedy)
}

/// What is known about a node.
struct Known<'a> {
    phase: Phase,
    reason: &'a str,
    record: Option<&'a NodeRecord>,
    machine: Option<&'a Machine>,
    reply: Option<&'a Result<StatusReply, LinkError>>,
}

/// The likely cause and remedy.
fn likely_cause_and_remedy(node: &str, known: &Known<'_>) -> (String, String) {
    let Known { reason, record, machine, .. } = *known;
    let found = |cause: &str, remedy: String| (cause.to_owned(), remedy);
    let because = |cause: &str| if reason.is_empty() { cause.to_owned() } else { format!("{cause}: {reason}") };
    if record.is_none() && machine.is_none() {
        let cause = because("no run has started to create it yet, or it was rolled back");
        return (cause, "run `muster up` to create it; if a run is in progress, wait for it".to_owned());
    }
    let Some(record) = record else {
        return found(
            "this machine is not recorded: the state was lost, or another program created the machine",
            "run `muster up` to adopt or remove it".to_owned(),
        );
    };
    let Some(machine) = machine else {
        return match &record.machine {
            Some(_) => {
                found("its machine was removed, but not by muster", "run `muster up` to create a new one".to_owned())
            }
            None if reason.is_empty() => {
                found("a run was interrupted before its machine was created", "run `muster up` to continue".to_owned())
            }
            None => (because("no machine was created for it yet"), "fix the problem, then run `muster up`".to_owned()),
        };
    };
    let was_stopped = machine.state == MachineState::Stopped && record.phase == Phase::Stopped;
    if let Some(diagnosis) = machine.diagnosis.as_ref().filter(|_| !was_stopped) {
        let other = wording::ways_around(&record.cluster, &record.name, machine).map(|ways| format!("; {ways}"));
        return found(&diagnosis.cause, format!("{}{}", diagnosis.remedy, other.unwrap_or_default()));
    }
    match machine.state {
        MachineState::Running => {}
        MachineState::Stopped if was_stopped => {
            return found("it was stopped on request", format!("start it with `muster node start {node}`"));
        }
        MachineState::Failed => {
            let remedy = format!(
                "check `muster logs {node} --console`, then start it with `muster node start {node}`; if it cannot start any \
                 more, replace its machine with `muster node replace {node}`"
            );
            return found("its machine has failed", remedy);
        }
        MachineState::Stopped => {
            let remedy = format!("check `muster logs {node} --console`, then start it with `muster node start {node}`");
            return found("its machine or its host went down", remedy);
        }
        MachineState::Paused => return found("its machine is paused", "run `muster up` to resume it".to_owned()),
        MachineState::Creating => {
            return found("the provider is still creating its machine", "wait until it is created".to_owned());
        }
        MachineState::Removing => {
            return found("the provider is removing its machine", "run `muster up` to create a new one".to_owned());
        }
    }
    of_agent(node, known)
}

/// The same for a node whose machine runs.
fn of_agent(node: &str, known: &Known<'_>) -> (String, String) {
    let Known { phase, reason, reply, .. } = *known;
    let found = |cause: &str, remedy: String| (cause.to_owned(), remedy);
    let because = |cause: &str| if reason.is_empty() { cause.to_owned() } else { format!("{cause}: {reason}") };
    let status = match reply {
        Some(Ok(status)) => status,
        Some(Err(LinkError::NotEnrolled)) => {
            return found(
                "it has started but was not enrolled: a run was interrupted",
                "run `muster up` to continue".to_owned(),
            );
        }
        Some(Err(error)) if error.is_temporary() => {
            let remedy = format!(
                "check `muster logs {node} --console`, then run `muster node reboot {node}` or `muster node replace {node}`"
            );
            return found("its agent or its network has failed", remedy);
        }
        Some(Err(LinkError::Expired)) => {
            let remedy = "`muster explain certificate/nodes` shows why".to_owned();
            return found("its certificate has expired, and could not be renewed", remedy);
        }
        Some(Err(_)) | None => {
            let remedy = format!("replace its machine with `muster node replace {node}`");
            return found("another machine than the enrolled node answers at its address", remedy);
        }
    };
    let logs = format!("`muster logs {node}`");
    match (status.config.as_ref().map(|config| config.phase), phase) {
        (Some(ConfigPhase::Applying), _) => {
            found("its configuration is in progress", format!("follow it with `muster logs {node} --follow`"))
        }
        (Some(ConfigPhase::Failed), _) => (
            because("a step of its configuration failed"),
            format!("read {logs}, correct the file, then run `muster up`"),
        ),
        (None, _) => found("a run was interrupted before it was configured", "run `muster up` to continue".to_owned()),
        _ if !status.drifted.is_empty() => {
            let cause = format!("its configuration was changed on the node: {}", status.drifted.join(", "));
            (cause, "`muster up` restores only these".to_owned())
        }
        (_, Phase::Draining) => (
            because("it is drained"),
            format!("resume it with `muster node resume {node}`, or repeat the command that drained it"),
        ),
        (_, Phase::Failed) => (
            because("it is configured, but its services are not healthy"),
            format!(
                "`muster up` runs its reloads again and waits for its health checks; if that does not help, check its services \
                 (`muster shell {node}`) and {logs}"
            ),
        ),
        (_, Phase::Ready) => match remark(known.machine).or(status.remark.as_deref()) {
            Some(remark) => {
                (format!("it is ready, but {remark}"), format!("check its services (`muster shell {node}`)"))
            }
            None => found("nothing is wrong with it", "none is needed".to_owned()),
        },
        _ => (
            because("a run is processing it, or was interrupted"),
            "wait for the run, or start `muster up` to continue".to_owned(),
        ),
    }
}
