//! Assigns tasks to workers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use muster_task::{Attach, Resources, RunId, TaskId, WorkerId};

use crate::journal::{Change, Now};
use crate::limits::Free;
use crate::placement::Next;
use crate::queue::Queue;
use crate::scheduling_class::{ClassId, Head, SchedulingClass};
use crate::task::{FailedTries, Lease};
use crate::workers::Worker;

/// Most runs in one response, which limits its size and gives other workers a turn.
const RUNS_MAX: usize = 1024;
/// Most tasks in one response that send files along.
const TASKS_WITH_FILES_MAX: usize = 8;
/// Most runs that a worker holds, however little each of them needs.
const HELD_MAX: usize = 8192;

enum Fit {
    Yes,
    /// There is currently no room.
    Full,
    /// A shared limit is reached.
    Limited(Free),
    /// It never fits on this worker.
    Never,
}

impl Queue {
    pub(crate) fn assign(&mut self, now: Now, id: WorkerId, hold: &Resources) -> Vec<RunId> {
        let mut runs = Vec::new();
        // A draining worker would otherwise still get tasks that need nothing.
        if self.is_quiet(now) || hold.is_nothing() || self.workers[&id].attach.is_outdated() {
            return runs;
        }
        // What did not fit will not fit later in this call either: the free resources only shrink.
        let mut passed: Option<Head> = None;
        let mut last_chosen: Option<(ClassId, TaskId)> = None;
        let mut with_files = BTreeSet::new();
        while runs.len() < RUNS_MAX
            && with_files.len() < TASKS_WITH_FILES_MAX
            && let Some(head) = self.shapes.next_head(passed)
        {
            let kept = self.shapes.get(head.shape);
            let shape = Arc::clone(&kept.shape);
            let waited_ms = now.wall_ms - kept.oldest_ms().unwrap_or(now.wall_ms);
            let from = last_chosen.filter(|(class, _)| *class == head.shape).map(|(_, task)| task);
            match self.fit(now, &self.workers[&id], hold, &shape) {
                Fit::Yes => match self.choose(now, id, head.shape, from) {
                    Some((task, next)) => {
                        last_chosen = Some((head.shape, task));
                        with_files.extend(shape.has_files.then_some(task));
                        runs.push(self.begin(now, id, task, next));
                    }
                    None => passed = Some(head),
                },
                // It has waited too long: this worker gets no other tasks until there is room for it.
                Fit::Full
                    if waited_ms > self.settings.patience_ms && self.choose(now, id, head.shape, from).is_some() =>
                {
                    break;
                }
                Fit::Limited(Free::At { ms }) => {
                    self.timers.limit_ms = Some(self.timers.limit_ms.map_or(ms, |limit_ms| limit_ms.min(ms)));
                    passed = Some(head);
                }
                Fit::Full | Fit::Limited(_) | Fit::Never => passed = Some(head),
            }
        }
        runs
    }

    fn fit(&self, now: Now, worker: &Worker, hold: &Resources, shape: &SchedulingClass) -> Fit {
        if !could_run(&worker.attach, shape) {
            return Fit::Never;
        }
        if let Some(limit) = &shape.limit {
            match self.limits.look(limit, now.steady_ms) {
                Free::Yes => {}
                taken => return Fit::Limited(taken),
            }
        }
        let mut wanted = worker.held.clone();
        wanted.add(&shape.needs);
        if worker.runs.len() < HELD_MAX && wanted.fits(hold) { Fit::Yes } else { Fit::Full }
    }

    fn begin(&mut self, now: Now, worker: WorkerId, id: TaskId, next: Next) -> RunId {
        let shape = Arc::clone(&self.shapes.get(self.tasks[&id].shape).shape);
        let begun = self.with(id, |task| {
            let history = task.history_mut();
            let (item, tried) = match next {
                Next::Again(item) => (item, history.again.remove(&item).expect("it was chosen")),
                Next::Fresh => {
                    history.next += 1;
                    (history.next - 1, FailedTries::default())
                }
            };
            history.records.entry(worker).and_modify(|record| record.note_start(now));
            let tried = FailedTries { attempt: tried.attempt + 1, ..tried };
            history.running.insert(item, Lease { tried, worker, begun: false });
            (item, tried, task.accepted_ms)
        });
        let (item, tried, accepted_ms) = begun.expect("heads are tasks");
        let run = RunId { task: id, item: u64::from(item), attempt: tried.attempt };
        let held = self.workers.get_mut(&worker).expect("it asks");
        held.held.add(&shape.needs);
        held.runs.insert(run);
        if let Some(limit) = &shape.limit {
            self.limits.begin(limit, now.steady_ms);
        }
        if tried.attempt == 1 {
            let waited_ms = u64::try_from(now.wall_ms - accepted_ms).unwrap_or(0);
            self.total(&shape.queue).waits.observe(Duration::from_millis(waited_ms));
        }
        self.changes.push(Change::Begun { run, worker, failures: tried.failures });
        run
    }
}

/// Whether the task would fit if the worker were idle.
pub(crate) fn could_run(attach: &Attach, shape: &SchedulingClass) -> bool {
    let labelled = shape.labels.iter().all(|(name, value)| attach.labels.get(name) == Some(value));
    let queued = attach.queues.is_empty() || attach.queues.contains(&shape.queue);
    labelled && queued && (attach.containers || !shape.container) && shape.needs.fits(&attach.total)
}
