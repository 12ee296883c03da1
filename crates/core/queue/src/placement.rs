//! Keeps items away from the workers on which they fail.
//!
//! A broken worker fails at once, so it would take most items of an array. Therefore a worker fetches no items ahead before one has
//! succeeded on it, and gets no more items if it fails all while another worker does better. A retry goes to another worker.

use muster_task::{Outcome, RunId, TaskId, WorkerId};

use crate::assign::could_run;
use crate::finish::forbids_repetition;
use crate::journal::Now;
use crate::queue::Queue;
use crate::scheduling_class::{ClassId, SchedulingClass};
use crate::task::{FailedTries, RunHistory, Task};

/// A worker without a success is taken off an array when it has failed this many items more than another worker.
const FAILURES_MAX: u32 = 3;
/// After this time, such a worker gets one more item, since the items may have been at fault. The time doubles with each trial.
const TRIAL_MS: u64 = 5 * 60_000;
/// How many retries of a task are considered for one run.
const CANDIDATES_MAX: usize = 64;

/// What a worker has done with the items of one array.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Record {
    has_succeeded: bool,
    failures: u32,
    trials: u32,
    next_trial_ms: u64,
}

/// The item that a worker gets.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Next {
    Again(u32),
    /// The first that has never started.
    Fresh,
}

impl Record {
    pub(crate) fn succeeded() -> Self {
        Self { has_succeeded: true, ..Self::default() }
    }

    pub(crate) fn taken_off(now: Now) -> Self {
        Self { failures: FAILURES_MAX, next_trial_ms: now.steady_ms + TRIAL_MS, ..Self::default() }
    }

    pub(crate) fn note_start(&mut self, now: Now) {
        if self.failures >= FAILURES_MAX && self.next_trial_ms <= now.steady_ms {
            self.trials += 1;
            self.next_trial_ms = now.steady_ms + (TRIAL_MS << self.trials.min(20));
        }
    }
}

impl RunHistory {
    fn record(&self, worker: WorkerId) -> Record {
        self.records.get(&worker).copied().unwrap_or_default()
    }

    /// `earlier`: the tries of the item before this run.
    pub(crate) fn note_outcome(&mut self, now: Now, worker: WorkerId, outcome: &Outcome, earlier: &FailedTries) {
        let record = self.records.entry(worker).or_default();
        record.has_succeeded |= outcome.is_success();
        if !outcome.may_be_due_to_worker() {
            return;
        }
        if record.has_succeeded {
            // The item also fails on a worker that works, so the other workers were not at fault.
            for other in earlier.failed_on.iter().flatten() {
                self.records.entry(*other).and_modify(|record| record.failures = record.failures.saturating_sub(1));
            }
            return;
        }
        record.failures += 1;
        if record.failures <= FAILURES_MAX {
            record.next_trial_ms = now.steady_ms + TRIAL_MS;
        }
    }
}

impl Queue {
    /// The first ready task of a class that has an item for this worker. The tasks before `from` are known to have none.
    pub(crate) fn choose(
        &self,
        now: Now,
        worker: WorkerId,
        class: ClassId,
        from: Option<TaskId>,
    ) -> Option<(TaskId, Next)> {
        let from = from.map(|id| (self.tasks[&id].accepted_ms, id));
        self.shapes.get(class).ready_tasks(from).find_map(|id| Some((id, self.item_for(now, worker, id)?)))
    }

    pub(crate) fn item_for(&self, now: Now, worker: WorkerId, id: TaskId) -> Option<Next> {
        let task = &self.tasks[&id];
        let Some(history) = &task.history else { return Some(Next::Fresh) };
        let is_unproven = task.total > 1 && !history.record(worker).has_succeeded;
        if is_unproven && (self.is_filled_by(worker, id) || self.is_taken_off(now, worker, task)) {
            return None;
        }
        let is_avoided = |tried: &FailedTries| {
            tried.failed_on.contains(&Some(worker))
                && now.steady_ms < tried.avoids_until_ms
                && self.has_other_worker(now, task, tried)
        };
        let again = history.again.iter().take(CANDIDATES_MAX).find(|(_, tried)| !is_avoided(tried));
        again.map(|(item, _)| Next::Again(*item)).or((history.next < task.total).then_some(Next::Fresh))
    }

    /// Whether a worker on which the item has not failed could run it.
    pub(crate) fn has_other_worker(&self, now: Now, task: &Task, tried: &FailedTries) -> bool {
        self.able_workers(&self.shapes.get(task.shape).shape)
            .any(|other| !tried.failed_on.contains(&Some(other)) && !self.is_taken_off(now, other, task))
    }

    pub(crate) fn able_workers<'a>(&'a self, shape: &'a SchedulingClass) -> impl Iterator<Item = WorkerId> + 'a {
        let able = self.workers.iter().filter(|(_, worker)| worker.takes_work() && could_run(&worker.attach, shape));
        able.map(|(id, _)| *id)
    }

    /// A failed trial is repeated elsewhere, so an array that forbids repetitions has no trials.
    fn is_taken_off(&self, now: Now, worker: WorkerId, task: &Task) -> bool {
        let Some(history) = &task.history else { return false };
        let is_trial_due = history.record(worker).next_trial_ms <= now.steady_ms
            && !forbids_repetition(&self.shapes.get(task.shape).shape.retry);
        !is_trial_due && self.does_worse_than_another(worker, task)
    }

    /// Whether the worker has its item only as a trial.
    pub(crate) fn is_on_trial(&self, worker: WorkerId, task: &Task) -> bool {
        task.history.as_ref().is_some_and(|history| history.record(worker).trials > 0)
            && self.does_worse_than_another(worker, task)
    }

    /// This never holds for the worker with the best record, so an array that fails everywhere still ends.
    fn does_worse_than_another(&self, worker: WorkerId, task: &Task) -> bool {
        let Some(history) = &task.history else { return false };
        let own = history.record(worker);
        if own.has_succeeded || own.failures < FAILURES_MAX {
            return false;
        }
        let mut others = self.able_workers(&self.shapes.get(task.shape).shape).map(|other| history.record(other));
        others.any(|other| other.has_succeeded || other.failures + FAILURES_MAX <= own.failures)
    }

    /// Whether the worker holds as many runs of the task as it can run at once.
    fn is_filled_by(&self, worker: WorkerId, task: TaskId) -> bool {
        let worker = &self.workers[&worker];
        let needs = &self.shapes.get(self.tasks[&task].shape).shape.needs;
        let Some(at_once) = worker.attach.total.cpu_milli.checked_div(needs.cpu_milli) else { return false };
        let held = worker.runs.range(RunId { task, item: 0, attempt: 0 }..).take_while(|run| run.task == task);
        held.count() as u64 >= at_once
    }
}
