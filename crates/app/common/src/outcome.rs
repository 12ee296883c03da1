//! The result of a run, as a value and as a document.

use std::net::IpAddr;

use muster_engine::{Exit, NodeOutcome, Outcome};
use muster_plan::Verb;
use muster_types::{ClusterName, GroupName, MachineId, NodeName, Phase, RunId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::code::ErrorCode;
use crate::document::{VERSION, Version, milliseconds};
use crate::error::{ErrorReport, Failure};
use crate::exit::ExitStatus;

/// How a run has ended.
#[derive(Debug)]
pub struct RunEnd {
    pub outcome: Outcome,
    /// Why it was no complete success.
    pub failure: Option<Failure>,
    pub applied_version: Option<AppliedVersion>,
}

/// The version of the configuration that a run was to apply.
#[derive(Debug, Clone, Copy, Serialize, JsonSchema)]
pub struct AppliedVersion {
    pub number: u64,
    pub result: VersionResult,
    /// The version that the cluster has now; an earlier one if a rollout has stopped.
    pub current: u64,
}

/// How the run of a version has ended. `unknown`: it was adopted, or its result was not recorded. `unfinished`: the run is in
/// progress or was interrupted. `partial`: it was meant for some nodes only. `reverted`: its rollout has stopped, and the
/// changed nodes are restored. `stopped`: the same, but not all are restored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum VersionResult {
    #[default]
    Unknown,
    Unfinished,
    Succeeded,
    Partial,
    Failed,
    Reverted,
    Stopped,
}

/// The result of a run that changes nodes. With `--jsonl`, the events replace this document.
#[derive(Debug, Serialize, JsonSchema)]
pub struct RunResult<'a> {
    version: Version,
    cluster: &'a ClusterName,
    run: &'a RunId,
    /// The exit code.
    exit: u8,
    /// Why the run was no complete success; absent if it was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<ErrorReport<'a>>,
    /// Absent if the run has applied no file.
    #[serde(skip_serializing_if = "Option::is_none")]
    applied_version: Option<AppliedVersion>,
    counts: RunCounts,
    /// The desired nodes; for `down`, the nodes that could not be removed.
    nodes: Vec<RunNode<'a>>,
    /// Nodes that were removed as requested.
    removed: &'a [NodeName],
    /// Descriptions of what could not be removed.
    leftovers: &'a [String],
    /// Problems that did not stop the run but need attention.
    warnings: &'a [String],
    duration_ms: u64,
}

/// Numbers of nodes by what the run did to them.
#[derive(Debug, Serialize, JsonSchema)]
struct RunCounts {
    created: usize,
    started: usize,
    configured: usize,
    replaced: usize,
    removed: usize,
    /// Created by this run, and removed again because it failed.
    taken_back: usize,
    failed: usize,
    /// Checked and left unchanged.
    kept: usize,
    /// Not selected, and not checked.
    untouched: usize,
    /// All nodes that were changed.
    touched: usize,
}

/// The result of one node in a run.
#[derive(Debug, Serialize, JsonSchema)]
struct RunNode<'a> {
    name: &'a NodeName,
    group: &'a GroupName,
    /// The action that was carried out.
    action: Verb,
    /// The reason for the action; empty for a node that was kept.
    why: &'a str,
    phase: Phase,
    /// Why it is not ready; empty if it is.
    reason: &'a str,
    /// The configuration step or check that failed.
    step: Option<&'a str>,
    /// The last output lines of the failed step.
    log: &'a [String],
    /// How to fix a failure; may be empty.
    hint: &'a str,
    /// The provider's id of its machine.
    id: Option<&'a MachineId>,
    addresses: &'a [IpAddr],
    /// Number of configuration steps that ran.
    changed: usize,
    duration_ms: u64,
}

impl VersionResult {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Unfinished => "unfinished",
            Self::Succeeded => "succeeded",
            Self::Partial => "partial",
            Self::Failed => "failed",
            Self::Reverted => "reverted",
            Self::Stopped => "stopped",
        }
    }
}

impl RunEnd {
    /// `status` also covers the steps after the nodes, and an interruption.
    pub fn new(outcome: Outcome, status: ExitStatus) -> Self {
        let failure = (status != ExitStatus::DONE).then(|| failure_of(&outcome, status));
        Self { outcome, failure, applied_version: None }
    }

    pub fn status(&self) -> ExitStatus {
        self.failure.as_ref().map_or(ExitStatus::DONE, Failure::status)
    }
}

impl<'a> RunResult<'a> {
    pub fn new(RunEnd { outcome, failure, applied_version }: &'a RunEnd) -> Self {
        let counts = outcome.counts();
        let counts = RunCounts {
            created: counts.created,
            started: counts.started,
            configured: counts.configured,
            replaced: counts.replaced,
            removed: counts.removed,
            taken_back: counts.taken_back,
            failed: counts.failed,
            kept: counts.kept,
            untouched: outcome.untouched,
            touched: counts.touched(),
        };
        Self {
            version: VERSION,
            cluster: &outcome.cluster,
            run: &outcome.run,
            exit: outcome.exit.code(),
            error: failure.as_ref().map(Failure::report),
            applied_version: *applied_version,
            counts,
            nodes: outcome.nodes.iter().map(RunNode::new).collect(),
            removed: &outcome.removed,
            leftovers: &outcome.leftovers,
            warnings: &outcome.warnings,
            duration_ms: milliseconds(outcome.took),
        }
    }
}

impl<'a> RunNode<'a> {
    fn new(node: &'a NodeOutcome) -> Self {
        Self {
            name: &node.name,
            group: &node.group,
            action: node.verb,
            why: &node.why,
            phase: node.phase,
            reason: &node.reason,
            step: node.step.as_deref(),
            log: &node.log,
            hint: &node.hint,
            id: node.machine.as_ref(),
            addresses: &node.addresses,
            changed: node.changed,
            duration_ms: milliseconds(node.took),
        }
    }
}

/// Puts the name of a node before a message, unless that begins with it already.
pub fn about_node(node: &str, message: &str) -> String {
    if message.starts_with(node) { message.to_owned() } else { format!("{node}: {message}") }
}

fn failure_of(outcome: &Outcome, status: ExitStatus) -> Failure {
    let hint = "its events say more";
    let mut failed = outcome.nodes.iter().filter(|node| node.phase == Phase::Failed);
    if let Some(first) = failed.next() {
        let message = about_node(first.name.as_str(), &first.reason);
        return Failure::of_nodes(&message, failed.count(), &first.hint, status).because(ErrorCode::NodesFailed);
    }
    if let Some(leftover) = outcome.leftovers.first() {
        return Failure::new(leftover, hint, status).because(ErrorCode::Leftovers);
    }

    match outcome.exit {
        Exit::Done => Failure::new("the nodes are done, but services or certificates are not", hint, status)
            .because(ErrorCode::ResourcesFailed),
        Exit::Interrupted => Failure::new("the run was interrupted", "run it again to continue", status),
        Exit::Partly | Exit::Failed | Exit::TimedOut => {
            Failure::new("not all nodes have reached the requested state", hint, status).because(ErrorCode::NodesFailed)
        }
    }
}
