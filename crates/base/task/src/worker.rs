//! Messages between workers and the queue. A worker attaches once, and then repeatedly reports finished runs and receives
//! new ones. One exchange carries any number of runs, and renews the lease on all runs that the worker holds.
//!
//! A rule keeps a task from running twice at the same time: for the worker, a lease starts when it sent the request; for
//! the queue, when the request arrived. A worker that gets no response ends its processes before its lease expires, and the
//! queue gives the runs to other workers only after that.

use std::collections::BTreeMap;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Ended, Output, QueueName, Resources, RunId, TaskId, TaskSpec, WorkerId};

/// Rises when workers must treat tasks differently. Since 1, they quote items, and know `files` and `max_failures`.
const PROTOCOL: u32 = 1;

/// The body of `POST /api/v1/workers`.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Attach {
    /// The version of the worker's protocol, which is now 1. A worker with an older version is refused.
    #[serde(default)]
    pub protocol: u32,
    /// The host's name, for display.
    pub name: String,
    /// All resources of the worker.
    pub total: Resources,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The queues from which it takes tasks; empty for all queues.
    #[serde(default)]
    pub queues: Vec<QueueName>,
    /// Whether it can run containers.
    #[serde(default)]
    pub containers: bool,
    /// Whether it enforces the memory of tasks outside of containers. Every worker enforces time limits.
    #[serde(default)]
    pub enforces_memory: bool,
    /// The operator who attached it, as set by the controller, whatever the request contains. Only this operator may act for it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub by: String,
}

impl Default for Attach {
    fn default() -> Self {
        Self {
            protocol: PROTOCOL,
            name: String::new(),
            total: Resources::default(),
            labels: BTreeMap::new(),
            queues: Vec::new(),
            containers: false,
            enforces_memory: false,
            by: String::new(),
        }
    }
}

impl Attach {
    /// Whether the worker would misread the tasks of this release.
    pub fn is_outdated(&self) -> bool {
        self.protocol < PROTOCOL
    }
}

/// An attached worker, as listed by `GET /api/v1/workers`.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[schemars(description = "An attached worker.")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct WorkerView {
    pub id: WorkerId,
    #[serde(flatten)]
    pub attach: Attach,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Attached {
    pub worker: WorkerId,
    /// The duration of a lease, counted from sending the last request that was answered. Three exchanges should fit into it.
    pub lease_ms: u64,
}

/// The body of `POST /api/v1/workers/{id}/exchange`. It is answered immediately if there is news, otherwise after `wait_ms`.
/// A worker whose lease has expired gets 410 (`QueueError::Gone`): it has already ended its processes, and attaches again.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Exchange {
    /// The operator who sends it, as set by the controller.
    #[serde(skip)]
    pub by: String,
    /// 1, 2, 3…: a later exchange ends the wait of an earlier one, so that results never wait for new work.
    pub turn: u64,
    /// `Reply::number` of the last reply that arrived. The content of lost replies is sent again.
    #[serde(default)]
    pub seen: u64,
    /// How much the worker wants to hold in total, including running tasks: all of its resources, or a multiple of them if tasks
    /// are so short that it would otherwise wait for the next ones. Each resource counts separately. All zero: it is draining.
    pub hold: Resources,
    #[serde(default)]
    pub wait_ms: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ended: Vec<Ended>,
    /// Runs that started since the last exchange and still run: only for display in `muster task ls`. Short ones can be omitted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub started: Vec<RunId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Reply {
    /// A reply whose number is not above that of the last one received contains nothing new.
    pub number: u64,
    /// The tasks that `runs` refers to, without their items if they have several. Each is included once per reply, however many of its items run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<(TaskId, Arc<TaskSpec>)>,
    /// Runs to start, in this order. The worker ignores those that it already holds: a restarted controller does not know what
    /// arrived, and sends everything again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub runs: Vec<Run>,
    /// Runs to end, and to report as `Outcome::Stopped`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stop: Vec<Stop>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AssignedRun")]
pub struct Run {
    pub id: RunId,
    /// The number of the reply that first included it. If not above `Exchange::seen`, the worker already had it, and ignores it.
    pub reply: u64,
    /// The value for `{{.}}`, in an array.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// How many earlier runs of the item never started. They count in `id.attempt`, but not in `MUSTER_ATTEMPT`.
    #[serde(default, skip_serializing_if = "crate::spec::is_zero")]
    pub returned: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RunToStop")]
pub struct Stop {
    pub run: RunId,
    /// The reason, for the log.
    pub reason: String,
}

/// An item of the list posted to `/api/v1/workers/{id}/output`: what runs write while they are running, for
/// `muster task logs -f`, and everything beyond `output_bytes_max`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OutputChunk {
    pub run: RunId,
    pub stream: Stream,
    /// Its offset in the stream, in bytes. A chunk that is sent twice is stored once.
    pub offset: u64,
    #[serde(serialize_with = "Output::serialize_short")]
    pub data: Output,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum Stream {
    Stdout,
    Stderr,
}
