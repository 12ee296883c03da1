//! The queue's state: all tasks that have not ended.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use muster_task::{Attach, QueueName, TaskId, TaskState, WorkerId};

use crate::dependencies::Group;
use crate::journal::Change;
use crate::limits::Limits;
use crate::scheduling_class::Classes;
use crate::task::Task;
use crate::timers::Timers;
use crate::totals::Totals;
use crate::workers::Worker;

#[derive(Debug, Clone)]
pub struct Settings {
    /// The lease of workers: one that has been silent for so long has ended its processes; see `muster_task::worker`.
    pub lease_ms: u64,
    /// Added to the lease on the queue's side, to allow for clock drift.
    pub lease_margin_ms: u64,
    /// How long the first task, if too large for the free resources, can be overtaken by others.
    pub patience_ms: i64,
    /// Most tasks that have not ended.
    pub tasks_max: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self { lease_ms: 60_000, lease_margin_ms: 5_000, patience_ms: 60_000, tasks_max: 20_000_000 }
    }
}

impl Settings {
    /// How long a worker that attaches now may be silent before its runs are given to others.
    pub fn silence_max_ms(&self) -> u64 {
        self.lease_ms + self.lease_margin_ms
    }
}

pub struct Queue {
    pub(crate) settings: Settings,
    pub(crate) tasks: BTreeMap<TaskId, Task>,
    pub(crate) shapes: Classes,
    pub(crate) timers: Timers,
    pub(crate) limits: Limits,
    pub(crate) workers: BTreeMap<WorkerId, Worker>,
    /// Workers that detached and have not returned, the latest first.
    pub(crate) left: VecDeque<Attach>,
    pub(crate) groups: HashMap<Arc<str>, Group>,
    pub(crate) uniques: HashMap<Arc<str>, TaskId>,
    pub(crate) last_task: TaskId,
    pub(crate) last_worker: WorkerId,
    /// The latest time of acceptance: if the system clock is set back, new tasks must not overtake older ones.
    pub(crate) accepted_ms: i64,
    /// Nothing starts before this time: after a power failure, workers may still have runs that were not stored.
    pub(crate) quiet_until_ms: u64,
    pub(crate) changes: Vec<Change>,
    /// Tasks to check for completion. A list instead of recursion, since chains of dependent tasks may be long.
    pub(crate) to_conclude: VecDeque<TaskId>,
    pub(crate) late_results: u64,
    pub(crate) totals: BTreeMap<QueueName, Totals>,
}

impl Queue {
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            tasks: BTreeMap::new(),
            shapes: Classes::default(),
            timers: Timers::default(),
            limits: Limits::default(),
            workers: BTreeMap::new(),
            left: VecDeque::new(),
            groups: HashMap::new(),
            uniques: HashMap::new(),
            last_task: TaskId(0),
            last_worker: WorkerId(0),
            accepted_ms: i64::MIN,
            quiet_until_ms: 0,
            changes: Vec::new(),
            to_conclude: VecDeque::new(),
            late_results: 0,
            totals: BTreeMap::new(),
        }
    }

    /// The changes that must be stored before any response given since the last call is sent.
    pub fn take_changes(&mut self) -> Vec<Change> {
        std::mem::take(&mut self.changes)
    }

    /// The number of tasks that have not ended.
    pub fn len(&self) -> usize {
        self.tasks.len()
    }

    /// Whether all tasks have ended and no data is kept for them.
    pub fn is_empty(&self) -> bool {
        let names = self.groups.is_empty() && self.uniques.is_empty();
        self.tasks.is_empty() && names && self.shapes.all().next().is_none()
    }

    /// Totals by queue, since the service started.
    pub fn totals(&self) -> &BTreeMap<QueueName, Totals> {
        &self.totals
    }

    pub(crate) fn total(&mut self, queue: &QueueName) -> &mut Totals {
        if !self.totals.contains_key(queue) {
            self.totals.insert(queue.clone(), Totals::default());
        }
        self.totals.get_mut(queue).expect("it is there")
    }

    /// The newest task, whether or not it has ended.
    pub fn last_task(&self) -> Option<TaskId> {
        Some(self.last_task).filter(|last| last.0 > 0)
    }

    /// The highest numbers that were given out.
    pub fn last_numbers(&self) -> (TaskId, WorkerId) {
        (self.last_task, self.last_worker)
    }

    /// The number of results discarded because the run no longer belonged to the worker.
    pub fn late_results(&self) -> u64 {
        self.late_results
    }

    /// Modifies a task and updates the counters that depend on it.
    pub(crate) fn with<T>(&mut self, id: TaskId, act: impl FnOnce(&mut Task) -> T) -> Option<T> {
        let task = self.tasks.get_mut(&id)?;
        let (waiting, ready_items, running) = (task.waiting(), task.ready_items(), task.running());
        let result = act(task);
        let kept = self.shapes.get_mut(task.shape);
        kept.waiting = kept.waiting + task.waiting() - waiting;
        kept.ready_items = kept.ready_items + task.ready_items() - ready_items;
        kept.running = kept.running + task.running() - running;
        self.shapes.set_ready(task.shape, task.accepted_ms, id, task.is_ready());
        if task.verdict().is_some() {
            self.to_conclude.push_back(id);
        }
        Some(result)
    }

    /// Completes tasks whose runs have ended, and handles the consequences. Every public method must call it at the end.
    pub(crate) fn conclude(&mut self) {
        while let Some(id) = self.to_conclude.pop_front() {
            let Some(state) = self.tasks.get(&id).and_then(Task::verdict) else { continue };
            let task = self.tasks.remove(&id).expect("it was looked at");
            self.shapes.set_ready(task.shape, task.accepted_ms, id, false);
            self.shapes.leave(task.shape);
            let history = *task.history.expect("what has a verdict has a history");
            self.timers.forget(id, &history);
            let reason = history.ending.filter(|(ordered, _)| *ordered == state).map(|(_, reason)| reason);
            let reason =
                reason.or_else(|| (state == TaskState::Cancelled).then(|| "only some of its items were run".into()));
            let (succeeded, failed) = (history.succeeded, history.failed);
            self.changes.push(Change::Over { task: id, state, reason, succeeded, failed });
            if let Some(key) = history.unique.filter(|key| self.uniques.get(key) == Some(&id)) {
                self.uniques.remove(&key);
            }
            if let Some(name) = history.group {
                self.leave_group(&name, id, state);
            }
            for follower in history.followers {
                self.release_follower(follower, &format!("task {id}"), state == TaskState::Succeeded);
            }
        }
    }
}
