//! The state of tasks and queues as reported to clients.

use std::sync::Arc;

use muster_types::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Outcome, TaskId, TaskSpec};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum TaskState {
    /// Accepted and not started, or between two attempts.
    Waiting,
    Running,
    Succeeded,
    /// All attempts that its retry rules allow have failed. It is kept until its result expires or it is run again.
    Failed,
    Cancelled,
    /// Its deadline passed before it started.
    Expired,
}

impl TaskState {
    pub fn is_final(self) -> bool {
        !matches!(self, Self::Waiting | Self::Running)
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
            Self::Expired => "expired",
        }
    }
}

/// The number of items in each state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, JsonSchema, Serialize, Deserialize)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ItemCounts {
    pub total: u64,
    pub running: u64,
    pub succeeded: u64,
    pub failed: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct TaskView {
    pub id: TaskId,
    pub state: TaskState,
    pub spec: Arc<TaskSpec>,
    pub submitted_at: Timestamp,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Timestamp>,
    /// The result of the last attempt; for an array, of the first item that failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<Outcome>,
    /// The last line of that attempt's standard error, if it has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// How that attempt differed from what the task asks for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    pub attempts: u32,
    /// The worker's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub items: Option<ItemCounts>,
    /// Why it was cancelled, or why it waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// It waits, and no connected worker can run it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_worker: bool,
}

/// Statistics of one queue.
#[derive(Debug, Clone, PartialEq, Eq, Default, JsonSchema, Serialize, Deserialize)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct QueueStats {
    pub queue: String,
    /// Runs, so each item of an array counts.
    pub waiting: u64,
    pub running: u64,
    /// Since the queue's service started.
    pub succeeded: u64,
    pub failed: u64,
    pub retried: u64,
    /// The waiting time of the oldest task that could run.
    pub oldest_waiting_ms: u64,
}
