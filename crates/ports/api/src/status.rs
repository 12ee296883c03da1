//! The output of `muster status --json`.

use muster_types::{ClusterName, GroupName, KeptItem, NodeName, Phase, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::agent::HealthReport;
use crate::condition::Condition;
use crate::membership::PeerReport;

pub const STATUS_VERSION: u32 = 1;

/// The status of a cluster: its nodes, and all its other resources.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct StatusDocument {
    pub version: u32,
    pub cluster: ClusterName,
    pub provider: String,
    pub nodes: Vec<NodeStatus>,
    /// When the cluster expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ends_at: Option<Timestamp>,
    /// It also expires after this time without use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idle_ms: Option<u64>,
    /// The last time that any node was busy, if this counts as use and is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used_at: Option<Timestamp>,
    /// The health of each resource.
    #[serde(default)]
    pub conditions: Vec<Condition>,
    #[serde(default)]
    pub services: Vec<ServiceStatus>,
    #[serde(default)]
    pub voters: Vec<ServiceVoter>,
    #[serde(default)]
    pub volumes: Vec<VolumeStatus>,
    /// What has left the file, and is still on the nodes that answer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<KeptItem>,
    /// Nodes whose certificates were renewed while they were asked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub renewed: Vec<NodeName>,
}

#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct NodeStatus {
    pub name: NodeName,
    pub group: GroupName,
    pub phase: Phase,
    pub addresses: Vec<String>,
    /// The provider's id of the machine; empty if it does not exist yet.
    pub id: String,
    /// When its current phase began.
    pub since: Timestamp,
    /// What it waits for, as text; empty if it does not wait.
    pub waiting_for: String,
    /// Why it failed or changed; may be empty.
    pub reason: String,
    /// The version of its agent; absent if it did not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// The result of its last health checks; absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<HealthReport>,
    /// What the other nodes report about it; absent if none could be asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peers: Option<PeerReport>,
    /// In the phase `draining`: its work has moved away completely.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drained: bool,
    /// Absent if its agent did not respond, or is older than 0.4.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<WorkerState>,
}

/// The state of the process that runs queued tasks on a node. It is `off` until a controller asks for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "NodeWorkerState")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum WorkerState {
    Off,
    Running,
    Failed,
}

impl WorkerState {
    /// Its key in `StatusReply::parts`.
    pub const PART: &str = "worker";

    pub fn of(reply: &crate::StatusReply) -> Option<Self> {
        Self::deserialize(reply.parts.get(Self::PART)?).ok()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ServiceStatus {
    pub name: String,
    /// `command`, `daemon`, `unit`, `ocf` or `container`.
    pub kind: String,
    /// `running`, `starting`, `restarting`, `stopping`, `stopped`, `pending`, `maintenance`, or `unknown` if its node does not answer.
    pub state: String,
    pub node: Option<String>,
    /// The fencing token of its last start.
    pub fence: Option<u64>,
    pub address: Option<String>,
    /// Why it is on its node, or has none.
    pub reason: String,
    pub last_failure: Option<String>,
    /// When and why it was last killed, or found running without a lease.
    #[serde(default)]
    pub last_incident: Option<String>,
    /// What its failover takes in addition, because its stop needs time.
    #[serde(default)]
    pub stop_wait_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ServiceVoter {
    pub node: String,
    /// `leader`, `follower` or `missing`.
    pub role: String,
}

/// The name of its condition is `NAME@NODE`.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct VolumeStatus {
    pub name: String,
    pub node: NodeName,
    pub mount: String,
    /// Known while it is mounted.
    pub used_bytes: Option<u64>,
    pub free_bytes: Option<u64>,
}
