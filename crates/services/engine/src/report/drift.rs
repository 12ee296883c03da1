//! Reports what no longer matches the cluster file: machines, configuration, membership, health.

use std::collections::BTreeMap;

use muster_api::{Condition, NodeFacts, PeerReport, StatusReply};
use muster_plan::{Change, Facts, Health, ResourceChange, Verb};
use muster_provider::MachineState;
use muster_store::NodeRecord;
use muster_types::{ClusterName, MachineId, NodeName, Phase};
use schemars::JsonSchema;
use serde::Serialize;

use crate::agents::link::LinkError;
use crate::desired_state::DesiredState;
use crate::inspect::peer_reports::peer_reports;
use crate::planning::prepared::Prepared;
use crate::{Engine, EngineError};

/// Version of the JSON form.
pub const DRIFT_VERSION: u32 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, JsonSchema, Serialize)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "DriftLevel")]
pub enum Level {
    Machines,
    Configuration,
    Membership,
    Health,
}

impl Level {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Machines => "machines",
            Self::Configuration => "configuration",
            Self::Membership => "membership",
            Self::Health => "health",
        }
    }
}

/// One difference from the state that the last run left.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, JsonSchema, Serialize)]
#[schemars(rename = "Drift")]
pub struct Finding {
    pub node: NodeName,
    pub level: Level,
    pub machine: Option<MachineId>,
    /// What differs, as text for people.
    pub what: String,
    /// The affected configuration steps.
    pub steps: Vec<String>,
    /// How to fix it.
    pub remedy: String,
}

/// Differences between the cluster and its file that were not caused by Muster.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize)]
pub struct DriftReport {
    pub version: u32,
    pub cluster: ClusterName,
    pub provider: String,
    /// Number of nodes that were examined.
    pub nodes: usize,
    /// By node, then by level.
    pub findings: Vec<Finding>,
    /// Resources other than nodes that need attention.
    pub conditions: Vec<Condition>,
    /// What `muster up` would change besides nodes: the `changes` of its plan.
    pub changes: Vec<ResourceChange>,
    /// Why `muster up` would refuse that plan.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
}

impl DriftReport {
    /// Whether the cluster differs from its file, or a resource does not work.
    pub fn has_drift(&self) -> bool {
        !self.findings.is_empty() || !self.changes.is_empty() || self.conditions.iter().any(Condition::is_outage)
    }

    /// Number of findings for each level.
    pub fn counts(&self) -> BTreeMap<Level, usize> {
        let levels = [Level::Machines, Level::Configuration, Level::Membership, Level::Health];
        let count = |level| self.findings.iter().filter(|finding| finding.level == level).count();
        levels.into_iter().map(|level| (level, count(level))).collect()
    }
}

impl Engine {
    /// Compares only the nodes with the desired state, on all levels. Changes nothing and needs no lease.
    pub async fn drift(&self, desired_state: &dyn DesiredState) -> Result<DriftReport, EngineError> {
        Ok(self.drift_of(&self.prepare_with_health(desired_state).await?))
    }

    /// The differences that a plan has found.
    pub fn drift_of(&self, prepared: &Prepared) -> DriftReport {
        let mut findings = machines(prepared);
        let said = peer_reports(&prepared.replies, prepared.desired.iter().map(|node| &node.name));
        for node in &prepared.desired {
            let record = prepared.observation.records.get(&node.name);
            let reply = prepared.replies.get(&node.name);
            if let Some(facts) = prepared.facts.get(&node.name) {
                findings.extend(configuration(&node.name, facts, reply.and_then(|reply| reply.as_ref().ok())));
                let reports = NodeReports { record, reply, peers: said.get(&node.name) };
                findings.extend(membership(&node.name, facts, &reports));
            }
        }
        for (node, facts) in &prepared.facts {
            let remedy = "`muster up` runs its reloads again, and waits for its health";
            findings.extend(facts.failing.iter().map(|what| finding(node, Level::Health, what, remedy)));
        }
        findings.extend(unfinished(prepared, &findings));
        findings.sort();

        // A node that was stopped on request has not drifted, and neither has what its start would bring back.
        let records = &prepared.observation.records;
        let is_stopped = |node: &NodeName| records.get(node).is_some_and(|record| record.phase == Phase::Stopped);
        let changes = prepared.plan.changes().iter().filter(|change| !change.node.as_ref().is_some_and(is_stopped));
        DriftReport {
            version: DRIFT_VERSION,
            cluster: prepared.plan.cluster().clone(),
            provider: prepared.observation.provider_names(&self.config.providers),
            nodes: prepared.desired.len(),
            findings,
            conditions: Vec::new(),
            changes: changes.cloned().collect(),
            refusal: None,
        }
    }
}

fn finding(node: &NodeName, level: Level, what: impl Into<String>, remedy: impl Into<String>) -> Finding {
    Finding { node: node.clone(), level, machine: None, what: what.into(), steps: Vec::new(), remedy: remedy.into() }
}

/// Differences between the provider's list and the records.
fn machines(prepared: &Prepared) -> Vec<Finding> {
    let records = &prepared.observation.records;
    let had_machine = |node: &NodeName| records.get(node).is_some_and(|record| record.machine.is_some());
    let mut findings = Vec::new();
    for action in prepared.plan.actions() {
        let remedy = match action.verb {
            Verb::Create if had_machine(&action.node) => "`muster up` creates a new one with the same name",
            Verb::Create => "`muster up` creates it",
            Verb::Start if records.get(&action.node).is_some_and(|record| record.phase == Phase::Stopped) => continue,
            Verb::Start if is_failed(prepared, &action.node) => {
                "`muster up` tries to start it; `muster node replace` replaces its machine"
            }
            Verb::Start => "`muster up` starts it",
            Verb::Remove if action.protected => "`muster up` removes it only if `--allow-destroy` names it",
            Verb::Remove => "`muster up` removes it after confirmation",
            Verb::Replace if is_of_machine(prepared, &action.node) => "`muster up` replaces it after confirmation",
            _ => continue,
        };
        let machine = action.machine.clone();
        findings.push(Finding { machine, ..finding(&action.node, Level::Machines, &action.reason, remedy) });
    }
    findings
}

fn is_failed(prepared: &Prepared, node: &NodeName) -> bool {
    prepared.observation.machine(node).is_some_and(|machine| machine.state == MachineState::Failed)
}

/// Nodes that the last run left failed or unfinished, if there is no other finding for them.
fn unfinished(prepared: &Prepared, reported: &[Finding]) -> Vec<Finding> {
    let is_told = |node: &NodeName| reported.iter().any(|finding| finding.node == *node);
    let actions = prepared.plan.actions().iter().filter(|action| action.verb == Verb::Configure && !action.follows);
    let left = actions.filter(|action| !is_told(&action.node));
    left.map(|action| finding(&action.node, Level::Health, &action.reason, "`muster up` continues with it")).collect()
}

/// Whether a node has to be replaced because of its machine, not because of its configuration.
fn is_of_machine(prepared: &Prepared, node: &NodeName) -> bool {
    !matches!(prepared.facts.get(node), Some(Facts { change: Change::Replace { .. }, .. }))
}

fn configuration(node: &NodeName, facts: &Facts, reply: Option<&StatusReply>) -> Vec<Finding> {
    let mut findings = Vec::new();
    let drifted = reply.map(|reply| reply.drifted.clone()).unwrap_or_default();
    if !drifted.is_empty() {
        let what = format!("changed on the node since it was configured: {}", drifted.join(", "));
        let found = finding(node, Level::Configuration, what, "`muster up` restores only these");
        findings.push(Finding { steps: drifted.clone(), ..found });
    }
    let found = match &facts.change {
        Change::Apply { steps, reason } if drifted.is_empty() => Some((steps, reason, "`muster up` applies it")),
        Change::Replace { steps, reason, .. } => {
            Some((steps, reason, "`muster up` replaces the node after confirmation"))
        }
        _ => None,
    };
    if let Some((steps, reason, remedy)) = found {
        let found = finding(node, Level::Configuration, reason, remedy);
        findings.push(Finding { steps: steps.clone(), ..found });
    }
    findings
}

/// What is recorded about a node, and what its agent and its peers report.
struct NodeReports<'a> {
    record: Option<&'a NodeRecord>,
    reply: Option<&'a Result<StatusReply, LinkError>>,
    peers: Option<&'a PeerReport>,
}

/// Findings from what agents report about themselves and each other.
fn membership(node: &NodeName, facts: &Facts, reports: &NodeReports<'_>) -> Vec<Finding> {
    let NodeReports { record, reply, peers } = *reports;
    let mut findings = Vec::new();
    let mut add = |what: String, remedy: &str| findings.push(finding(node, Level::Membership, what, remedy));
    match &facts.health {
        Health::Silent { reason } => {
            let peers = peers.and_then(PeerReport::words).map(|words| format!("; {words}")).unwrap_or_default();
            add(format!("its agent does not answer: {reason}{peers}"), "check its console, then run `muster up`");
        }
        Health::NotJoined => add("it has not joined".to_owned(), "`muster up` enrols it"),
        Health::Answers => {
            if let Some(news) = peers.filter(|peers| peers.asked > 0).and_then(PeerReport::news) {
                add(news, "`muster explain` with its name shows which nodes suspect it and why");
            }
        }
        Health::Unasked => {}
    }
    let (Some(record), Some(Ok(reply))) = (record, reply) else { return findings };
    if reply.token_reuses > 0 {
        let message = format!("its enrolment token was used again {} times by someone else", reply.token_reuses);
        add(message, "find out who has access to the node's user-data; `muster node replace` creates a new token");
    }
    // A record may lack these names, and a configuration may set the host name.
    let differs = |said: &&NodeFacts| {
        let NodeFacts { hostname, family, codename, .. } = (*said).clone();
        **said != NodeFacts { hostname, family, codename, ..reply.facts.clone() }
    };
    if let Some(said) = record.facts.as_ref().filter(differs) {
        let (before, now) = (said, &reply.facts);
        let parts = [
            (before.cpus != now.cpus).then(|| format!("{} processors instead of {}", now.cpus, before.cpus)),
            (before.memory_bytes != now.memory_bytes)
                .then(|| format!("{} bytes of memory instead of {}", now.memory_bytes, before.memory_bytes)),
            (before.kernel != now.kernel).then(|| format!("kernel {} instead of {}", now.kernel, before.kernel)),
            (before.os != now.os).then(|| format!("{} instead of {}", now.os, before.os)),
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        add(
            format!("its facts have changed: {}", parts.join(", ")),
            "`muster up` updates the nodes whose configuration refers to it",
        );
    }
    findings
}
