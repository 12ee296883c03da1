//! The stored result of an item's last run.

use muster_types::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Outcome, Output, RunId};

#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RunView {
    pub run: RunId,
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
}
