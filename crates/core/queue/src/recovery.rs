//! Restores the queue from stored data after a restart, and restarts tasks that are run again.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_task::{Attach, RunId, TaskId, TaskSpec, TaskState, WorkerId};

use crate::journal::Now;
use crate::placement::Record;
use crate::queue::Queue;
use crate::submit::Past;
use crate::task::{FailedTries, Lease, Paused};
use crate::workers::Worker;

/// A stored task that has not ended.
#[derive(Debug, Clone)]
pub struct Stored<'a> {
    pub id: TaskId,
    pub spec: &'a TaskSpec,
    pub accepted_ms: i64,
    /// Items below this have started at least once: one above the highest with a record, or 0.
    pub next: u64,
    /// Items with a result.
    pub succeeded: u64,
    pub failed: u64,
    /// Items that have started and have no result.
    pub items: Vec<StoredItem>,
    pub ending: Option<(TaskState, String)>,
    /// The names of the workers on which an item has succeeded.
    pub succeeded_on: BTreeSet<String>,
    /// The names of the workers that may have caused the failure of an item.
    pub failed_on: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredItem {
    pub item: u64,
    pub attempt: u32,
    pub failures: u32,
    /// How many of its runs never started.
    pub returned: u32,
    pub at: Where,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Where {
    Worker(WorkerId),
    /// Waits for its next attempt until this time of the system clock.
    Due {
        wall_ms: i64,
    },
}

impl<'a> Stored<'a> {
    /// A task without started items.
    pub fn new(id: TaskId, spec: &'a TaskSpec, accepted_ms: i64) -> Self {
        Self {
            id,
            spec,
            accepted_ms,
            next: 0,
            succeeded: 0,
            failed: 0,
            items: Vec::new(),
            ending: None,
            succeeded_on: BTreeSet::new(),
            failed_on: BTreeSet::new(),
        }
    }
}

impl Queue {
    /// Restore workers before the tasks that they hold. Each gets a full lease to contact the queue.
    ///
    /// `answer`: a number above those of all earlier responses.
    /// `silence_max_ms`: the value of `Settings::silence_max_ms` when it attached, regardless of the current settings.
    pub fn restore_worker(&mut self, now: Now, answer: u64, id: WorkerId, attach: Attach, silence_max_ms: u64) {
        self.last_worker = self.last_worker.max(id);
        let mut worker = Worker::new(now, attach, silence_max_ms);
        worker.number = answer;
        self.workers.insert(id, worker);
    }

    /// After a power failure, responses to workers may be missing from disk. Workers may have runs that are unknown here, so
    /// none of them may continue, and nothing starts until their leases have certainly expired.
    pub fn mark_workers_unconfirmed(&mut self, now: Now) {
        for worker in self.workers.values_mut() {
            worker.is_gone = true;
        }
        let leases = self.workers.values().map(|worker| worker.until_ms);
        self.quiet_until_ms = leases.chain([now.steady_ms + self.settings.silence_max_ms()]).max().unwrap_or_default();
    }

    /// Whether workers from before a power failure may still be running tasks.
    pub fn is_quiet(&self, now: Now) -> bool {
        self.quiet_until_ms > now.steady_ms
    }

    /// Restore tasks in the order of their numbers, so that each finds its dependencies.
    pub fn restore(&mut self, now: Now, stored: &Stored<'_>, past: Past<'_>) {
        let id = stored.id;
        self.enter(stored, past);
        if stored.next == 0 && stored.ending.is_none() {
            return self.conclude();
        }
        let small = |number| u32::try_from(number).expect("items are numbered within a task");
        for item in &stored.items {
            if let Where::Worker(worker) = item.at {
                self.restore_lease(now, worker, RunId { task: id, item: item.item, attempt: item.attempt });
            }
        }
        self.restore_records(now, stored);
        let (workers, timers) = (&self.workers, &mut self.timers);
        let mut places = Vec::new();
        for stored in &stored.items {
            let StoredItem { attempt, failures, returned, .. } = *stored;
            let (item, tried) =
                (small(stored.item), FailedTries { attempt, failures, returned, ..FailedTries::default() });
            places.push(match stored.at {
                Where::Worker(worker) if workers.contains_key(&worker) => (item, tried, Some(worker), None),
                Where::Due { wall_ms } if wall_ms > now.wall_ms => {
                    let due_ms = now.steady_ms + u64::try_from(wall_ms - now.wall_ms).unwrap_or(0);
                    timers.pause(due_ms, id, item);
                    (item, tried, None, Some(due_ms))
                }
                _ => (item, tried, None, None),
            });
        }
        self.with(id, |task| {
            let history = task.history_mut();
            history.next = small(stored.next);
            history.succeeded = small(stored.succeeded);
            history.failed = small(stored.failed);
            history.has_begun =
                stored.succeeded + stored.failed > 0 || stored.items.iter().any(|item| item.failures > 0);
            // Otherwise a dependency may just have cancelled it.
            if let Some((state, reason)) = &stored.ending {
                history.ending = Some((*state, reason.as_str().into()));
            }
            for (item, tried, worker, due_steady_ms) in places {
                match (worker, due_steady_ms) {
                    (Some(worker), _) => drop(history.running.insert(item, Lease { tried, worker, begun: true })),
                    (None, Some(due_steady_ms)) => drop(history.paused.insert(item, Paused { tried, due_steady_ms })),
                    (None, None) => drop(history.again.insert(item, tried)),
                }
            }
        });
        if let Some((TaskState::Cancelled, reason)) = &stored.ending {
            self.stop_runs(id, reason);
        }
        self.conclude();
    }

    /// Without any success, the failures say nothing about the workers.
    fn restore_records(&mut self, now: Now, stored: &Stored<'_>) {
        let Some(task) = self.tasks.get_mut(&stored.id).filter(|_| !stored.succeeded_on.is_empty()) else { return };
        for (id, worker) in &self.workers {
            if stored.succeeded_on.contains(&worker.attach.name) {
                task.history_mut().records.insert(*id, Record::succeeded());
            } else if stored.failed_on.contains(&worker.attach.name) {
                task.history_mut().records.insert(*id, Record::taken_off(now));
            }
        }
    }

    fn restore_lease(&mut self, now: Now, worker: WorkerId, run: RunId) {
        let shape = Arc::clone(&self.shapes.get(self.tasks[&run.task].shape).shape);
        let Some(worker) = self.workers.get_mut(&worker) else { return };
        worker.held.add(&shape.needs);
        worker.runs.insert(run);
        // It is unknown whether the worker ever received it.
        worker.unseen_runs.push((worker.number + 1, run));
        if let Some(limit) = &shape.limit {
            self.limits.begin(limit, now.steady_ms);
        }
    }
}
