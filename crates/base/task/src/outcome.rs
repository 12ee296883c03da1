//! The result of a run.

use std::fmt;

use muster_types::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::spec::is_zero;
use crate::{Failure, Output, RunDetails, RunId};

/// In JSON: `{"how": "exited", "code": 1}`.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(tag = "how", rename_all = "snake_case")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum Outcome {
    /// The program exited by itself. 0 is success.
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    Exited { code: i32 },
    /// It was killed by a signal that the worker did not send.
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    Signalled { signal: i32 },
    /// The kernel killed one of its processes for lack of memory.
    OutOfMemory,
    /// It exceeded `timeout_ms`.
    TimedOut,
    /// It could not be started: no such program, no such image. `message` tells the user how to fix it.
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    NotStarted { message: String },
    /// It could not be started because the worker's machine lacks files, processes or memory, or its container engine does not
    /// respond. This is not a failure of the task, which returns to the queue.
    #[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
    NoResources { message: String },
    /// The worker ended it on request of the queue (`Stop`).
    Stopped,
    /// A draining worker returned it without starting it. Not a failure, and not counted as an attempt.
    Returned,
    /// The worker stopped responding. Only the queue itself sets this.
    Lost,
}

impl Outcome {
    /// The outcome of a run whose program has succeeded, but whose outputs are missing or wrong: `EX_IOERR`.
    pub const OUTPUTS_NOT_STORED: Self = Self::Exited { code: 74 };

    /// Whether it is a failure that another worker might not have. A lack of memory is due to the task's own limit.
    pub fn may_be_due_to_worker(&self) -> bool {
        self.failure().is_some_and(|failure| ![Failure::Memory, Failure::Lost].contains(&failure))
    }

    pub fn is_success(&self) -> bool {
        matches!(self, Self::Exited { code: 0 })
    }

    /// The class of failure for retry rules. `None` for success, and where the task did not fail by itself.
    pub fn failure(&self) -> Option<Failure> {
        match self {
            Self::Exited { code: 0 } | Self::NoResources { .. } | Self::Stopped | Self::Returned => None,
            Self::Exited { code } => Some(Failure::Exit(*code)),
            Self::Signalled { signal } => Some(Failure::Signal(*signal)),
            Self::OutOfMemory => Some(Failure::Memory),
            Self::TimedOut => Some(Failure::Timeout),
            Self::NotStarted { .. } => Some(Failure::Start),
            Self::Lost => Some(Failure::Lost),
        }
    }
}

/// A phrase that follows "it": `exited with code 3`.
impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exited { code: 0 } => f.write_str("succeeded"),
            Self::Exited { code } => write!(f, "exited with code {code}"),
            Self::Signalled { signal } => write!(f, "was killed by signal {signal}"),
            Self::OutOfMemory => f.write_str("ran out of memory"),
            Self::TimedOut => f.write_str("exceeded its time limit"),
            Self::NotStarted { message } => write!(f, "could not be started: {message}"),
            Self::NoResources { message } => write!(f, "was given back by a worker that could not start it: {message}"),
            Self::Stopped => f.write_str("was stopped"),
            Self::Returned => f.write_str("was given back by its worker"),
            Self::Lost => f.write_str("was lost with its worker"),
        }
    }
}

/// A worker's report of a finished run; all of its processes have ended when this is sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Ended {
    pub run: RunId,
    pub outcome: Outcome,
    /// By the worker's clock.
    pub started_at: Timestamp,
    pub duration_us: u64,
    /// The beginning of its output, up to `TaskSpec::output_bytes_max` for each stream.
    #[serde(default, skip_serializing_if = "Output::is_empty")]
    pub stdout: Output,
    #[serde(default, skip_serializing_if = "Output::is_empty")]
    pub stderr: Output,
    /// The total length of its output in bytes, if it is longer than what is included here.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub stdout_bytes: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub stderr_bytes: u64,
    /// CPU time of the run.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub cpu_us: u64,
    /// Peak memory of its largest process.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub memory_bytes_max: u64,
    /// For `Batch` only: the first hundred items that failed, as `value: outcome`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_items: Vec<String>,
    #[serde(default, skip_serializing_if = "RunDetails::is_empty")]
    pub details: RunDetails,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shared_files: Vec<SharedFile>,
}

/// A file that other items of an array may use too. All items must agree on its content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SharedFile {
    /// Its place in a storage system.
    pub name: String,
    /// A checksum of its content.
    pub digest: String,
    /// Whether the run has stored it; otherwise the run has fetched it.
    pub is_output: bool,
}

impl Ended {
    /// False for a run that its worker had only fetched ahead. Such a run is no attempt.
    pub fn has_started(&self) -> bool {
        !(self.outcome == Outcome::Returned || self.outcome == Outcome::Stopped && self.duration_us == 0)
    }

    /// Creates a report of a run that took no time and wrote no output.
    pub fn new(run: RunId, outcome: Outcome, started_at: Timestamp) -> Self {
        Self {
            run,
            outcome,
            started_at,
            duration_us: 0,
            stdout: Output::default(),
            stderr: Output::default(),
            stdout_bytes: 0,
            stderr_bytes: 0,
            cpu_us: 0,
            memory_bytes_max: 0,
            failed_items: Vec::new(),
            details: RunDetails::default(),
            shared_files: Vec::new(),
        }
    }
}
