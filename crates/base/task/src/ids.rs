//! Identifiers of tasks, runs and workers.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The number of a task: 1, 2, 3… in the order of acceptance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, JsonSchema, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TaskId(pub u64);

/// One attempt to run one item of a task; a task that is not an array has only item 0. Ids of runs are unique.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, JsonSchema, Serialize, Deserialize)]
#[schemars(rename = "TaskRunId")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RunId {
    pub task: TaskId,
    #[serde(default)]
    pub item: u64,
    /// Starts at 1. Attempts that no worker started count, too: they only have to differ.
    pub attempt: u32,
}

/// A worker process since it attached. A worker that restarts or was declared lost gets a new number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, JsonSchema, Serialize, Deserialize)]
#[serde(transparent)]
pub struct WorkerId(pub u64);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not a task number")]
pub struct TaskIdError {
    text: String,
}

impl FromStr for TaskId {
    type Err = TaskIdError;

    fn from_str(text: &str) -> Result<Self, TaskIdError> {
        let number = text.parse().ok().filter(|number| *number > 0);
        number.map(Self).ok_or_else(|| TaskIdError { text: text.to_owned() })
    }
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Display for WorkerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// Formats `5.17/2`: the second attempt at item 17 of task 5.
impl fmt::Display for RunId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}/{}", self.task, self.item, self.attempt)
    }
}
