//! The data that a caller stores, in memory.

use std::collections::BTreeMap;

use muster_queue::{Change, Now, PastState, Queue, Settings, Stored, StoredItem, Where};
use muster_task::{Attach, DependsOn, Outcome, TaskId, TaskSpec, TaskState, WorkerId};

#[derive(Clone)]
pub(super) struct Tables {
    pub(super) tasks: BTreeMap<TaskId, Row>,
    pub(super) items: BTreeMap<(TaskId, u64), Item>,
    pub(super) workers: BTreeMap<WorkerId, Attach>,
    pub(super) last_worker: WorkerId,
    pub(super) starts: u32,
}

#[derive(Clone)]
pub(super) struct Row {
    pub(super) spec: TaskSpec,
    pub(super) accepted_ms: i64,
    pub(super) ending: Option<(TaskState, String)>,
    pub(super) over: Option<TaskState>,
}

#[derive(Clone)]
pub(super) struct Item {
    pub(super) attempt: u32,
    failures: u32,
    at: At,
}

#[derive(Clone, PartialEq)]
enum At {
    Queue(Where),
    Result(Outcome),
}

impl Default for Tables {
    fn default() -> Self {
        Self {
            tasks: BTreeMap::new(),
            items: BTreeMap::new(),
            workers: BTreeMap::new(),
            last_worker: WorkerId(0),
            starts: 0,
        }
    }
}

impl Tables {
    pub(super) fn apply(&mut self, change: Change) {
        match change {
            Change::Begun { run, worker, failures } => {
                let at = At::Queue(Where::Worker(worker));
                let before = self.items.insert((run.task, run.item), Item { attempt: run.attempt, failures, at });
                assert_eq!(before.map_or(0, |item| item.attempt) + 1, run.attempt, "attempts count up");
            }
            Change::Again { ended, failures, due_ms } => {
                let item = self.items.get_mut(&(ended.run.task, ended.run.item)).expect("it began");
                (item.failures, item.at) = (failures, At::Queue(Where::Due { wall_ms: due_ms }));
            }
            Change::Ended { ended } => {
                let item = self.items.get_mut(&(ended.run.task, ended.run.item)).expect("it began");
                assert!(matches!(item.at, At::Queue(Where::Worker(_))), "a second result of {}", ended.run);
                item.at = At::Result(ended.outcome);
            }
            Change::Ending { task, state, reason } => {
                self.tasks.get_mut(&task).expect("known").ending = Some((state, reason.to_string()));
            }
            Change::Over { task, state, .. } => {
                let before = self.tasks.get_mut(&task).expect("known").over.replace(state);
                assert_eq!(before, None, "task {task} was over");
            }
            Change::WorkerGone { worker } => drop(self.workers.remove(&worker)),
        }
    }

    pub(super) fn past(&self, on: &DependsOn) -> PastState {
        let state = |row: &Row| row.over.map(|state| state == TaskState::Succeeded);
        let known: Vec<Option<bool>> = match on {
            DependsOn::Task(id) => self.tasks.get(id).map(state).into_iter().collect(),
            DependsOn::Group(name) => {
                self.tasks.values().filter(|row| row.spec.group.as_ref() == Some(name)).map(state).collect()
            }
        };
        match (known.is_empty(), known.contains(&Some(false))) {
            (true, _) => PastState::Unknown,
            (_, true) => PastState::NotSucceeded,
            _ => PastState::Succeeded,
        }
    }

    pub(super) fn results(&self, task: TaskId) -> impl Iterator<Item = &Outcome> {
        self.items.range((task, 0)..=(task, u64::MAX)).filter_map(|(_, item)| match &item.at {
            At::Result(outcome) => Some(outcome),
            At::Queue(_) => None,
        })
    }

    /// Restores the queue, as after a restart.
    pub(super) fn open(&self, now: Now, settings: Settings, power_failed: bool) -> Queue {
        let silence_max_ms = settings.silence_max_ms();
        let mut queue = Queue::new(settings);
        for (id, attach) in &self.workers {
            queue.restore_worker(now, u64::from(self.starts) << 32, *id, attach.clone(), silence_max_ms);
        }
        if power_failed {
            queue.mark_workers_unconfirmed(now);
        }
        for (id, row) in self.tasks.iter().filter(|(_, row)| row.over.is_none()) {
            let items: Vec<_> = self.items.range((*id, 0)..=(*id, u64::MAX)).collect();
            let succeeded = self.results(*id).filter(|outcome| outcome.is_success()).count() as u64;
            let failed = self.results(*id).filter(|outcome| outcome.failure().is_some()).count() as u64;
            let open = items.iter().filter_map(|((_, number), item)| match item.at {
                At::Queue(at) => {
                    Some(StoredItem { item: *number, attempt: item.attempt, failures: item.failures, returned: 0, at })
                }
                At::Result(_) => None,
            });
            let stored = Stored {
                next: items.last().map_or(0, |((_, number), _)| number + 1),
                succeeded,
                failed,
                items: open.collect(),
                ending: row.ending.clone(),
                ..Stored::new(*id, &row.spec, row.accepted_ms)
            };
            queue.restore(now, &stored, &mut |on| self.past(on));
        }
        let last_task = self.tasks.last_key_value().map_or(TaskId(0), |(id, _)| *id);
        queue.skip_to(last_task, self.last_worker);
        queue
    }
}
