//! The state of a task that has not ended. Most of them wait and have not started, so the history of runs is separate.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use muster_task::{TaskId, TaskState, WorkerId};

use crate::placement::Record;
use crate::scheduling_class::ClassId;

pub(crate) struct Task {
    pub(crate) shape: ClassId,
    /// The number of items; 1 if it is not an array.
    pub(crate) total: u32,
    pub(crate) accepted_ms: i64,
    pub(crate) history: Option<Box<RunHistory>>,
}

/// Every item below `next` is in `running`, `again` or `paused`, or has ended.
#[derive(Default)]
pub(crate) struct RunHistory {
    pub(crate) next: u32,
    pub(crate) running: BTreeMap<u32, Lease>,
    /// To be run again immediately.
    pub(crate) again: BTreeMap<u32, FailedTries>,
    /// To be run again after a pause.
    pub(crate) paused: BTreeMap<u32, Paused>,
    pub(crate) succeeded: u32,
    pub(crate) failed: u32,
    /// Whether the program of a run that has ended may have started.
    pub(crate) has_begun: bool,
    /// The number of dependencies that have not ended, plus 1 for a start time in the future.
    pub(crate) held_by: u32,
    /// Set if no further items start.
    pub(crate) ending: Option<(TaskState, Arc<str>)>,
    pub(crate) followers: Vec<Follower>,
    pub(crate) group: Option<Arc<str>>,
    pub(crate) unique: Option<Arc<str>>,
    pub(crate) not_before_ms: Option<i64>,
    pub(crate) deadline_ms: Option<i64>,
    pub(crate) failures_max: Option<NonZeroU32>,
    /// Only for an array.
    pub(crate) records: BTreeMap<WorkerId, Record>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct FailedTries {
    /// The number of the last run.
    pub(crate) attempt: u32,
    pub(crate) failures: u32,
    /// How many of the runs never started.
    pub(crate) returned: u32,
    /// The last workers on which it has failed, the latest first.
    pub(crate) failed_on: [Option<WorkerId>; 3],
    /// Until this time of the monotonic clock, it waits for another worker.
    pub(crate) avoids_until_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lease {
    pub(crate) tried: FailedTries,
    pub(crate) worker: WorkerId,
    /// Whether the worker reported that it started.
    pub(crate) begun: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Paused {
    pub(crate) tried: FailedTries,
    pub(crate) due_steady_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Follower {
    pub(crate) task: TaskId,
    pub(crate) even_failed: bool,
}

impl Task {
    /// Returns the history for writing, and creates it if necessary.
    pub(crate) fn history_mut(&mut self) -> &mut RunHistory {
        self.history.get_or_insert_default()
    }

    /// Whether it has an item that a worker could run now.
    pub(crate) fn is_ready(&self) -> bool {
        self.history.as_ref().is_none_or(|history| {
            history.held_by == 0 && history.ending.is_none() && (history.next < self.total || !history.again.is_empty())
        })
    }

    /// The number of waiting items, for any reason.
    pub(crate) fn waiting(&self) -> u64 {
        let Some(history) = &self.history else { return u64::from(self.total) };
        if history.ending.is_some() {
            return 0;
        }
        u64::from(self.total - history.next) + (history.again.len() + history.paused.len()) as u64
    }

    /// The number of waiting items that only need a worker; may include a few that pause.
    pub(crate) fn ready_items(&self) -> u64 {
        if self.is_ready() { self.waiting() } else { 0 }
    }

    pub(crate) fn running(&self) -> u64 {
        self.history.as_ref().map_or(0, |history| history.running.len() as u64)
    }

    /// The final state, once no item runs or waits.
    pub(crate) fn verdict(&self) -> Option<TaskState> {
        let history = self.history.as_ref()?;
        if !history.running.is_empty() || self.waiting() > 0 {
            return None;
        }
        let by_results = if history.failed > 0 { TaskState::Failed } else { TaskState::Succeeded };
        Some(match &history.ending {
            // If all results were in before it was cancelled, they determine the state.
            Some((TaskState::Cancelled, _)) if history.succeeded == self.total => by_results,
            Some((state, _)) if *state == TaskState::Cancelled || history.succeeded + history.failed < self.total => {
                *state
            }
            // A rerun of chosen items has left out others, which have no result.
            None if history.failed == 0 && history.succeeded < self.total => TaskState::Cancelled,
            _ => by_results,
        })
    }
}
