//! Collects reports of the provider and the agents about nodes that should be running, as input for healing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use futures_util::StreamExt as _;
use muster_api::{EventBody, PeerReport, StatusReply};
use muster_plan::healing::{MachineReport, NodeReports, ReachabilityReport, RepairAction};
use muster_provider::{Machine, MachineState, Repair};
use muster_store::NodeRecord;
use muster_types::{ClusterName, NodeName, Phase};

use crate::agents::link::{LinkError, Replies};
use crate::engine::events::Emitter;
use crate::inspect::held_data::{is_lost, only_copies};
use crate::inspect::observe::{Available, has_volumes, observe_available};
use crate::inspect::peer_reports::peer_reports;
use crate::members::rings::views;
use crate::providers::Providers;
use crate::{Engine, EngineError};

/// Timeout for an agent whose machine does not run, so that no answer is expected.
const STOPPED_TIMEOUT: Duration = Duration::from_secs(1);

const NO_LIMITS: (RepairAction, Duration) = (RepairAction::Replace, Duration::ZERO);

/// The reports about a cluster's nodes at one time.
#[derive(Debug, Clone, Default)]
pub struct ClusterHealth {
    /// Reports about nodes that were ready and should stay ready.
    pub statements: BTreeMap<NodeName, NodeReports>,
    /// Nodes that a run started to set up but did not finish.
    pub unfinished: BTreeSet<NodeName>,
    /// Nodes that have announced their shutdown and no longer answer, each with the id of that announcement.
    pub shut_down: BTreeMap<NodeName, String>,
}

impl ClusterHealth {
    /// Whether the node should be running but is not.
    pub fn misses(&self, node: &NodeName) -> bool {
        self.statements
            .get(node)
            .map_or_else(|| self.unfinished.contains(node), |said| said.agent != ReachabilityReport::Sees)
    }
}

/// A decision about one node, for the audit log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthDecision {
    pub node: NodeName,
    /// `heal`, `replace`, `wait`.
    pub verb: String,
    /// The evidence.
    pub reason: String,
}

impl Engine {
    /// Queries the provider and all agents. Needs no lease and changes nothing. `also` names nodes that are included
    /// regardless of their phase. No disk counts as disposable, since only the cluster's file can say that.
    pub async fn cluster_health(
        &self,
        cluster: &ClusterName,
        also: &BTreeSet<NodeName>,
    ) -> Result<ClusterHealth, EngineError> {
        let available = observe_available(&self.config, cluster).await?;
        let mut cluster_health = ClusterHealth::default();
        let (mut asked, mut help_max) = (Vec::new(), BTreeMap::new());
        for record in available.observation.records.values().filter(|record| !record.is_upgrading).cloned() {
            // Nodes that were stopped, drained or removed on purpose are not missing.
            let is_wanted = !matches!(record.phase, Phase::Stopped | Phase::Draining | Phase::Removing);
            let at_work = record.phase == Phase::Ready || (also.contains(&record.name) && is_wanted);
            if at_work && record.drained.is_none() {
                let machine = machine(&record, &available, &self.config.providers);
                help_max.insert(record.name.clone(), repair_limits(&record, &self.config.providers));
                asked.push((record, machine));
            } else if is_under_way(record.phase) {
                cluster_health.unfinished.insert(record.name);
            }
        }
        let asking = asked.into_iter().map(|(record, machine)| async move {
            let reply = self.ask_agent(&record, &machine).await;
            (record.name, machine, reply)
        });
        let queries_max = self.config.queries_max().await;
        let asking = futures_util::stream::iter(asking).buffer_unordered(queries_max);
        let (mut machines, mut replies) = (BTreeMap::new(), Replies::new());
        for (node, machine, reply) in asking.collect::<Vec<_>>().await {
            replies.extend(reply.map(|reply| (node.clone(), reply)));
            machines.insert(node, machine);
        }
        let peers = peer_reports(&replies, machines.keys());
        let announced: BTreeMap<&str, &String> =
            views(&replies).into_iter().flat_map(|(_, view)| &view.shutdowns).map(|(node, id)| (&**node, id)).collect();
        for node in machines.keys().filter(|node| !matches!(replies.get(*node), Some(Ok(_)))) {
            cluster_health.shut_down.extend(announced.get(node.as_str()).map(|id| (node.clone(), (*id).clone())));
        }
        let statements = machines.into_iter().map(|(node, machine)| {
            let (agent, peers) = (agent(replies.get(&node)), summary(peers.get(&node)));
            let (help_max, restart_time) = help_max.get(&node).copied().unwrap_or(NO_LIMITS);
            (node, NodeReports { machine, agent, peers, help_max, is_disposable: false, restart_time })
        });
        cluster_health.statements = statements.collect();
        Ok(cluster_health)
    }

    /// Returns `None` if it has no address yet.
    async fn ask_agent(&self, record: &NodeRecord, machine: &MachineReport) -> Option<Result<StatusReply, LinkError>> {
        let address: &IpAddr = record.addresses.first()?;
        let limit = match machine {
            MachineReport::Runs | MachineReport::Unknown(_) => self.config.limits.ask,
            MachineReport::Stopped(_) | MachineReport::Missing | MachineReport::MissingWithData => {
                STOPPED_TIMEOUT.min(self.config.limits.ask)
            }
        };
        let link = self.config.links.node(&record.name, *address);
        let status = tokio::time::timeout(limit, link.status()).await;
        Some(status.unwrap_or_else(|_| {
            Err(LinkError::Unreachable { reason: format!("no answer within {} s", limit.as_secs_f32()) })
        }))
    }

    /// Writes decisions to the cluster's log.
    pub async fn note(&self, cluster: &ClusterName, judgements: Vec<HealthDecision>) {
        let emitter = Emitter::new(cluster.clone(), &self.config);
        for HealthDecision { node, verb, reason } in judgements {
            emitter.emit(EventBody::Decided { node, verb, reason, machine: None }).await;
        }
        emitter.flush().await;
    }
}

fn agent(reply: Option<&Result<StatusReply, LinkError>>) -> ReachabilityReport {
    match reply {
        None => ReachabilityReport::Silent,
        Some(Err(error)) if error.is_temporary() => ReachabilityReport::Misses(error.to_string()),
        // A refusal is an answer, too: the machine need not be replaced.
        Some(_) => ReachabilityReport::Sees,
    }
}

/// Summarises what the peers report about a node.
fn summary(peer_report: Option<&PeerReport>) -> ReachabilityReport {
    match peer_report {
        Some(peer_report) if peer_report.is_gone() => ReachabilityReport::Misses(peer_report.reasons.join("; ")),
        Some(peer_report) if peer_report.is_seen() => ReachabilityReport::Sees,
        _ => ReachabilityReport::Silent,
    }
}

fn is_under_way(phase: Phase) -> bool {
    matches!(phase, Phase::Creating | Phase::Booting | Phase::Joining | Phase::Configuring | Phase::Checking)
}

/// What the provider of the node's machine allows, and how long a restart of the machine takes.
fn repair_limits(record: &NodeRecord, providers: &Providers) -> (RepairAction, Duration) {
    let Some(machine) = &record.machine else { return NO_LIMITS };
    let properties = providers.of(machine).properties();
    let action = match properties.repair_max {
        Repair::Start => RepairAction::StartOrCreate,
        Repair::Reboot => RepairAction::Reboot,
        Repair::Replace => RepairAction::Replace,
    };
    (action, properties.restart_time)
}

fn machine(record: &NodeRecord, available: &Available, providers: &Providers) -> MachineReport {
    let silent = match &record.machine {
        Some(machine) => available.silent.get(providers.of(machine).name()),
        // Any of the providers may have created one.
        None => available.silent.values().next(),
    };
    if let Some(error) = silent {
        return MachineReport::Unknown(std::error::Error::source(error).map_or_else(String::new, ToString::to_string));
    }
    let observation = &available.observation;
    if is_lost(record, observation)
        && (has_volumes(record) || record.keep && !only_copies(record, &[], observation).is_empty())
    {
        return MachineReport::MissingWithData;
    }
    let Some(machine) = observation.machine(&record.name) else { return MachineReport::Missing };
    match machine.state {
        MachineState::Creating | MachineState::Running => MachineReport::Runs,
        MachineState::Paused => MachineReport::Stopped(words("is paused", machine)),
        MachineState::Stopped => MachineReport::Stopped(words("is stopped", machine)),
        MachineState::Failed => MachineReport::Stopped(words("has failed", machine)),
        MachineState::Removing => MachineReport::Missing,
    }
}

fn words(state: &str, machine: &Machine) -> String {
    let detail = machine.detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default();
    format!("{state}{detail}")
}
