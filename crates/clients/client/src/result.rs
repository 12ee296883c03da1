//! The fields of results that most programs need. `Client::result` can also read a whole result as `serde_json::Value`.

use std::net::IpAddr;

use muster_api::{ServiceStatus, ServiceVoter};
use muster_types::{ClusterName, GroupName, NodeName, Phase};
use serde::Deserialize;

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct PlanResult {
    pub cluster: ClusterName,
    /// For `Apply::expect_plan`.
    pub hash: String,
    pub actions: Vec<PlannedAction>,
    /// Of resources other than nodes.
    pub changes: Vec<PlannedChange>,
    pub consent: Consent,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct PlannedAction {
    /// `create`, `start`, `configure`, `replace`, `remove` or `keep`.
    pub verb: String,
    pub node: NodeName,
    pub reason: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct PlannedChange {
    pub verb: String,
    pub kind: String,
    pub name: String,
    pub reason: String,
}

/// What a plan needs before it is carried out.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Consent {
    pub question: Option<String>,
    pub allow_destroy: Vec<NodeName>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct RunResult {
    pub cluster: ClusterName,
    pub nodes: Vec<RunNode>,
    pub removed: Vec<NodeName>,
    /// What could not be removed.
    pub leftovers: Vec<String>,
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct RunNode {
    pub name: NodeName,
    pub group: GroupName,
    pub phase: Phase,
    /// Why it is not ready.
    pub reason: String,
    pub hint: String,
    pub addresses: Vec<IpAddr>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct ExecResult {
    pub nodes: Vec<NodeOutput>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct NodeOutput {
    pub node: String,
    /// 255 if the node could not be reached, 124 after the time limit.
    pub code: i32,
    /// Why the command has no exit code of its own.
    pub error: Option<String>,
    pub stdout: String,
    pub stderr: String,
    /// The exact bytes, if they are not UTF-8.
    pub stdout_base64: Option<String>,
    pub stderr_base64: Option<String>,
    /// Output beyond 1 MiB was dropped.
    pub truncated: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Services {
    pub services: Vec<ServiceStatus>,
    pub voters: Vec<ServiceVoter>,
    pub warnings: Vec<String>,
}
