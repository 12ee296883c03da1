//! Timers: retries after a pause, start times, deadlines and limits.

use std::collections::BTreeSet;

use muster_task::{TaskId, TaskState, WorkerId};

use crate::journal::Now;
use crate::queue::Queue;
use crate::task::RunHistory;

/// The system clock can be set, so it is checked at least this often.
const CALENDAR_LOOK_MS: u64 = 1000;

#[derive(Default)]
pub(crate) struct Timers {
    /// Items that pause before a retry.
    pauses: BTreeSet<(u64, TaskId, u32)>,
    calendar: BTreeSet<(i64, TaskId, Date)>,
    /// The next time at which a limit allows a start.
    pub(crate) limit_ms: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Date {
    Begin,
    Deadline,
}

impl Timers {
    pub(crate) fn pause(&mut self, until_ms: u64, task: TaskId, item: u32) {
        self.pauses.insert((until_ms, task, item));
    }

    pub(crate) fn at(&mut self, wall_ms: i64, task: TaskId, date: Date) {
        self.calendar.insert((wall_ms, task, date));
    }

    pub(crate) fn forget(&mut self, task: TaskId, history: &RunHistory) {
        for (item, paused) in &history.paused {
            self.pauses.remove(&(paused.due_steady_ms, task, *item));
        }
        for (date, wall_ms) in [(Date::Begin, history.not_before_ms), (Date::Deadline, history.deadline_ms)] {
            if let Some(wall_ms) = wall_ms {
                self.calendar.remove(&(wall_ms, task, date));
            }
        }
    }
}

impl Queue {
    /// Processes everything that is due. Call it when `wait_ms` is over, and before handling any later event.
    pub fn tick(&mut self, now: Now) {
        let over = self.workers.iter().filter(|(_, worker)| worker.until_ms <= now.steady_ms);
        let over: Vec<WorkerId> = over.map(|(id, _)| *id).collect();
        for worker in over {
            self.give_up(now, worker);
        }
        while let Some((due_ms, id, item)) = self.timers.pauses.first().copied()
            && due_ms <= now.steady_ms
        {
            self.timers.pauses.pop_first();
            self.with(id, |task| {
                let history = task.history_mut();
                if let Some(paused) = history.paused.remove(&item) {
                    history.again.insert(item, paused.tried);
                }
            });
        }
        while let Some((due_ms, id, date)) = self.timers.calendar.first().copied()
            && due_ms <= now.wall_ms
        {
            self.timers.calendar.pop_first();
            match date {
                Date::Begin => {
                    self.with(id, |task| {
                        let history = task.history_mut();
                        history.not_before_ms = None;
                        history.held_by -= 1;
                    });
                }
                Date::Deadline => self.expire_if_late(now, id),
            }
        }
        if self.timers.limit_ms.is_some_and(|due_ms| due_ms <= now.steady_ms) {
            self.timers.limit_ms = None;
        }
        self.conclude();
    }

    /// Ends a task whose deadline has passed before its program has started. A run that a worker holds may have started, so its
    /// result decides.
    pub(crate) fn expire_if_late(&mut self, now: Now, id: TaskId) {
        let Some(history) = self.tasks.get(&id).and_then(|task| task.history.as_ref()) else { return };
        let is_late = history.deadline_ms.is_some_and(|deadline_ms| deadline_ms <= now.wall_ms);
        if is_late && !history.has_begun && history.running.is_empty() {
            self.end(id, TaskState::Expired, &"its deadline passed before it began".into());
        }
    }

    /// Time until the next event that is due by itself.
    pub fn wait_ms(&self, now: Now) -> Option<u64> {
        let workers = self.workers.values().map(|worker| worker.until_ms).min();
        let pause = self.timers.pauses.first().map(|(due_ms, ..)| *due_ms);
        let quiet = Some(self.quiet_until_ms).filter(|until_ms| *until_ms > now.steady_ms);
        let steady = [workers, pause, self.timers.limit_ms, quiet].into_iter().flatten().min();
        let steady = steady.map(|due_ms| due_ms.saturating_sub(now.steady_ms));
        let date =
            self.timers.calendar.first().map(|(due_ms, ..)| {
                u64::try_from(due_ms.saturating_sub(now.wall_ms)).unwrap_or(0).min(CALENDAR_LOOK_MS)
            });
        steady.into_iter().chain(date).min()
    }
}
