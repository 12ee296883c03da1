//! The stored results of runs, and the table of an array's items.

use muster_types::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Outcome, Output, RunId, TaskState};

#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RunView {
    pub run: RunId,
    /// The number of this attempt, as in `MUSTER_ATTEMPT`.
    #[serde(default)]
    pub attempt: u32,
    /// Absent if it has not ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<Outcome>,
    /// Whether there will be no further attempt.
    pub is_over: bool,
    /// The worker's name.
    pub worker: String,
    pub started_at: Timestamp,
    pub duration_us: u64,
    /// CPU time of all its processes.
    pub cpu_us: u64,
    /// Their peak memory in total.
    pub memory_bytes_max: u64,
    /// The beginning; the full output is at `/api/v1/tasks/{id}/output/stdout`.
    pub stdout: Output,
    pub stderr: Output,
    /// Total length in bytes.
    pub stdout_bytes: u64,
    pub stderr_bytes: u64,
    /// Whether `stdout` is incomplete; it is cut at the end of a character.
    #[serde(default)]
    pub stdout_truncated: bool,
    #[serde(default)]
    pub stderr_truncated: bool,
    /// For a batch: the first hundred items that failed, as `value: outcome`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_items: Vec<String>,
    #[serde(flatten)]
    pub details: RunDetails,
}

/// What a worker knows about a run besides its outcome. Most runs have none of it.
#[derive(Debug, Clone, PartialEq, Eq, Default, JsonSchema, Serialize, Deserialize)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RunDetails {
    /// The last line of the standard error of a failed run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// How the run differed from what its task asks for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The folder that the run has left on its node, because it has failed or has written files without having outputs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub folder: Option<String>,
    /// The order of the output. Each pair has the positions up to which first stdout and then stderr continue.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub order: Vec<[u64; 2]>,
    /// The end of a stream that is truncated.
    #[serde(default, skip_serializing_if = "Output::is_empty")]
    pub stdout_end: Output,
    #[serde(default, skip_serializing_if = "Output::is_empty")]
    pub stderr_end: Output,
}

impl RunDetails {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// An item of an array with its last attempt. A task that is no array has one item.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ItemView {
    /// Its position, starting at 0, as in the ids of runs.
    pub index: u64,
    /// Its name in commands, as in `5.17`: its value in a range, or its position in a list, starting at 1.
    pub number: i64,
    /// Null if the task is no array.
    pub value: Option<String>,
    pub state: TaskState,
    pub attempts: u32,
    pub outcome: Option<Outcome>,
    /// The worker's name.
    pub worker: Option<String>,
    pub started_at: Option<Timestamp>,
    pub duration_us: Option<u64>,
    pub memory_bytes_max: Option<u64>,
    /// The last line of its standard error, if it has failed.
    pub error: Option<String>,
    /// The folder that it has left on its node.
    pub folder: Option<String>,
}

/// A page of items, in their order.
#[derive(Debug, Clone, PartialEq, Eq, Default, JsonSchema, Serialize, Deserialize)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ItemPage {
    pub items: Vec<ItemView>,
    /// Set if there are more items: request the next page with `from` set to this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<u64>,
}
