//! Events of a run: the lines of `--jsonl`, and the rows of the event log.

use muster_types::{ClusterName, MachineId, NodeName, Phase, RunId, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::agent::{LogStream, StepOutcome};
use crate::condition::{Condition, HealthState};

pub const EVENT_VERSION: u32 = 1;

/// An event of a run: a line of `--jsonl`, and of the output of `muster logs` without a node.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Event {
    /// Version of the format.
    pub v: u32,
    pub at: Timestamp,
    pub run: RunId,
    #[serde(flatten)]
    pub body: EventBody,
}

#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum EventBody {
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    RunStarted { cluster: ClusterName, command: String },
    /// The number of nodes for each action of the run.
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    Planned {
        create: usize,
        start: usize,
        configure: usize,
        replace: usize,
        remove: usize,
        keep: usize,
        /// The changes of other resources, as the plan shows them.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        changes: Vec<String>,
    },
    /// Who started the run, and the hash of its plan; empty if it has none.
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    Ordered {
        by: String,
        plan: String,
        /// The same as `by`, for programs. Missing if it was not recorded.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        process: Option<OrderingProcess>,
    },
    /// The planned action for a node, and the reason.
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    Decided { node: NodeName, verb: String, reason: String, machine: Option<MachineId> },
    /// The result of an order to the provider.
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    Called {
        /// `destroy`, `create web-1 (TOKEN)`.
        order: String,
        node: Option<NodeName>,
        machine: Option<MachineId>,
        error: Option<String>,
        duration_ms: u64,
    },
    /// A provider has checked a condition for creating machines, and it holds; or the `cluster_health` of a recipe has passed.
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    Checked {
        /// For the topic `cluster`: the group.
        provider: String,
        /// `credentials`, `quota`, `cluster`.
        topic: String,
        found: String,
    },
    /// An image is being built; nodes that need it are waiting.
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    Image {
        image: String,
        /// `installing 34 packages`; empty when it is finished.
        step: String,
        detail: String,
    },
    /// Recorded before the provider is called.
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    Intent { node: NodeName, action: String, token: String },
    /// The result of the action was recorded.
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    Recorded { node: NodeName, action: String },
    /// A node has changed its phase, or what it waits for.
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    Phase {
        node: NodeName,
        phase: Phase,
        /// What it waits for, as text; empty if it does not wait.
        waiting_for: String,
        /// Why it failed or changed.
        reason: String,
    },
    /// The progress of a step of a node's configuration.
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    Step {
        node: NodeName,
        step: String,
        outcome: StepOutcome,
        /// Starts at 0.
        index: usize,
        total: usize,
        /// Its time limit, counted from its start.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        timeout_ms: Option<u64>,
    },
    /// A line of output from a step of a node's configuration.
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    Output { node: NodeName, step: String, stream: LogStream, text: String },
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    Warning { node: Option<NodeName>, message: String },
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    Failed { node: Option<NodeName>, step: Option<String>, message: String, log: Vec<String>, hint: String },
    /// The health of a resource has changed. It belongs to no run.
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    Health {
        condition: Condition,
        /// Null if the resource was not observed before.
        previous: Option<HealthState>,
    },
    /// The last event of a run; `exit` is the exit code.
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    RunFinished { exit: u8, ready: usize, total: usize, duration_ms: u64 },
}

/// The process that has started a run.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct OrderingProcess {
    pub pid: u32,
    /// The name under which it holds the lease, such as `muster up`.
    pub command: String,
}

impl EventBody {
    /// The process of an event `ordered`.
    pub fn ordering_process(&self) -> Option<OrderingProcess> {
        let Self::Ordered { process, .. } = self else { return None };
        process.clone()
    }
}
