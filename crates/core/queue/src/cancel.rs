//! Cancels tasks.

use std::sync::Arc;

use muster_task::{RunId, Stop, TaskId, TaskState};

use crate::journal::Change;
use crate::queue::Queue;

impl Queue {
    /// Waiting items do not start; running ones are stopped by their worker, after which the task ends. Returns false if the
    /// task has already ended or is unknown.
    pub fn cancel(&mut self, id: TaskId, reason: &str) -> bool {
        let is_live = self.tasks.contains_key(&id);
        self.end(id, TaskState::Cancelled, &reason.into());
        self.conclude();
        is_live
    }

    /// Lets the running items finish, and then fails the task.
    pub fn halt(&mut self, id: TaskId, reason: &str) {
        self.end(id, TaskState::Failed, &reason.into());
        self.conclude();
    }

    /// Cancelled: running items are stopped. Otherwise they may finish.
    pub(crate) fn end(&mut self, id: TaskId, state: TaskState, reason: &Arc<str>) {
        let is_running = self.with(id, |task| {
            let history = task.history_mut();
            let ordered = history.ending.as_ref().map(|(state, _)| *state);
            let is_more = ordered.is_none() || state == TaskState::Cancelled && ordered != Some(TaskState::Cancelled);
            if is_more {
                history.ending = Some((state, Arc::clone(reason)));
            }
            is_more && !history.running.is_empty()
        });
        if is_running == Some(true) {
            self.changes.push(Change::Ending { task: id, state, reason: Arc::clone(reason) });
            if state == TaskState::Cancelled {
                self.stop_runs(id, reason);
            }
        }
    }

    /// Tells the workers to stop the task's runs.
    pub(crate) fn stop_runs(&mut self, id: TaskId, reason: &str) {
        let Some(history) = self.tasks.get(&id).and_then(|task| task.history.as_ref()) else { return };
        for (item, lease) in &history.running {
            let run = RunId { task: id, item: u64::from(*item), attempt: lease.tried.attempt };
            let worker = self.workers.get_mut(&lease.worker).expect("a lease has a worker");
            worker.stop(Stop { run, reason: reason.to_owned() });
        }
    }
}
