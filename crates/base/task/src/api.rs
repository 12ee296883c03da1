//! Request and response bodies of the controller's task API, other than tasks themselves.

use std::num::NonZeroU32;

use muster_types::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ItemCounts, Output, RunId, Stream, TaskId, TaskSet, TaskSpec, TaskView};

/// The tasks that a request selected or changed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Tasks {
    pub ids: TaskSet,
}

/// A page of tasks, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct TaskPage {
    pub tasks: Vec<TaskView>,
    /// Set if there may be more tasks: request the next page with `before` set to this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<TaskId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct CancelRequest {
    pub ids: TaskSet,
    #[serde(default)]
    pub reason: String,
}

/// The body of `POST /api/v1/tasks/rerun`. It also queues the later tasks that were cancelled because these did not succeed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RerunRequest {
    pub ids: TaskSet,
    /// Runs only the items of one array that have these numbers, whatever their results.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub items: Option<Vec<i64>>,
    /// Also runs what has succeeded.
    #[serde(default)]
    pub all: bool,
    /// Submits a copy of one task instead, without its dependencies, delay and deadline.
    #[serde(default)]
    pub copy: bool,
    /// Replaces the CPUs of each run, in thousandths.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_milli: Option<u64>,
    /// Replaces the memory of each run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// Replaces the time limit of each run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// Replaces the number of failed items after which an array stops.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_failures: Option<NonZeroU32>,
}

impl RerunRequest {
    pub fn apply_to(&self, spec: &mut TaskSpec) {
        spec.needs.cpu_milli = self.cpu_milli.unwrap_or(spec.needs.cpu_milli);
        spec.needs.memory_bytes = self.memory_bytes.unwrap_or(spec.needs.memory_bytes);
        spec.timeout_ms = self.timeout_ms.or(spec.timeout_ms);
        spec.max_failures = self.max_failures.or(spec.max_failures);
    }
}

/// What a rerun has done.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RerunResult {
    /// The tasks that were queued.
    pub ids: TaskSet,
    /// Why other tasks cannot run again; at most a hundred reasons.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<String>,
}

/// The progress of several tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, JsonSchema, Serialize, Deserialize)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Progress {
    pub tasks: u64,
    /// How many of them have ended.
    pub over: u64,
    /// How many of them ended without success.
    pub unsuccessful: u64,
    pub items: ItemCounts,
}

/// A piece of a run's output, or its end.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum LogEvent {
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    Output { run: RunId, stream: Stream, data: Output },
    /// The task will produce no more output.
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    End { task: TaskId },
    /// Keep-alive: there was no output for a while.
    Waiting,
}

/// The body of `PUT /api/v1/schedules/{name}`.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ScheduleRequest {
    /// Minute, hour, day of the month, month, day of the week; then an optional time zone (default: UTC).
    pub cron: String,
    /// What to do if the previous task has not ended yet: `skip`, `allow` or `replace`.
    #[serde(default = "skip")]
    pub overlap: String,
    /// Each task waits this long after it is due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    /// Each task expires if it has not started this long after it is due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_ms: Option<u64>,
    pub task: TaskSpec,
}

pub(crate) fn skip() -> String {
    "skip".to_owned()
}

/// A schedule, its next start and its last task.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ScheduleView {
    pub name: String,
    #[serde(flatten)]
    pub schedule: ScheduleRequest,
    /// Null if the schedule will not start again.
    pub next_at: Option<Timestamp>,
    pub last_task: Option<TaskId>,
    /// The cluster whose file defines it. Such a schedule is named `CLUSTER/NAME`, and changed only by that file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
}

/// An estimate of when a queue will be empty.
#[derive(Debug, Clone, PartialEq, JsonSchema, Serialize, Deserialize)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ForecastView {
    /// Items that wait or run.
    pub items: u64,
    /// Items of tasks whose duration is unknown, since none like them has ended; the average of the others is assumed.
    pub unknown: u64,
    /// Further items that none of the workers can run. The estimate leaves them out.
    #[serde(default)]
    pub without_worker: u64,
    /// CPU time that all of them will need; null as long as nothing has ended.
    pub cpu_seconds: Option<f64>,
    /// The CPUs of the workers, or the number given in the request.
    pub cpus: f64,
    /// Time until everything is done; null if it cannot be estimated.
    pub seconds: Option<f64>,
}
