//! Accepts new tasks.

use muster_task::{Dependency, DependsOn, SpecError, TaskId, TaskSpec};

use crate::journal::Now;
use crate::queue::Queue;
use crate::recovery::{Stored, Where};
use crate::scheduling_class::SchedulingClass;
use crate::task::{Follower, Task};
use crate::timers::Date;

/// The result of a task or group that has ended, for tasks that depend on it. The caller looks it up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PastState {
    Succeeded,
    /// For a group: at least one of its tasks.
    NotSucceeded,
    Unknown,
}

/// Called for tasks that have ended, and for groups.
pub type Past<'a> = &'a mut dyn FnMut(&DependsOn) -> PastState;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error(transparent)]
    Spec(#[from] SpecError),
    #[error("`after` names {0}, which does not exist; its result may have expired")]
    After(DependsOn),
    #[error("the queue has reached its limit of {0} tasks; wait until some have ended")]
    Full(usize),
    #[error("it runs after {0}, which did not succeed; rerun that first")]
    AfterFailure(DependsOn),
    #[error("task {0} has the same unique key, and has not ended")]
    Unique(TaskId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Accepted {
    pub id: TaskId,
    /// To be stored together with the task.
    pub accepted_ms: i64,
    /// False if a task with the same unique key has not ended; then this is its number.
    pub is_new: bool,
}

impl Queue {
    /// Whether `submit` would accept it, as one of `count` submitted together.
    pub fn admit(&self, spec: &TaskSpec, count: usize, past: Past<'_>) -> Result<(), Refusal> {
        spec.check()?;
        spec.check_items()?;
        if self.tasks.len() + count > self.settings.tasks_max {
            return Err(Refusal::Full(self.settings.tasks_max));
        }
        let mut names = spec.after.iter().map(|dependency| &dependency.on);
        match names.find(|on| !self.is_live(on) && past(on) == PastState::Unknown) {
            Some(on) => Err(Refusal::After(on.clone())),
            None => Ok(()),
        }
    }

    /// Whether a task that has ended may be restored to run again. If it has started before, its dependencies may have expired.
    pub fn readmit(&self, spec: &TaskSpec, has_started: bool, past: Past<'_>) -> Result<(), Refusal> {
        if let Some(holder) = spec.unique.as_deref().and_then(|key| self.uniques.get(key)) {
            return Err(Refusal::Unique(*holder));
        }
        self.admit(spec, 1, &mut |on| match past(on) {
            PastState::Unknown if has_started => PastState::Succeeded,
            state => state,
        })?;
        let mut required = spec.after.iter().filter(|dependency| !dependency.even_failed);
        match required.find(|dependency| past(&dependency.on) == PastState::NotSucceeded) {
            Some(dependency) => Err(Refusal::AfterFailure(dependency.on.clone())),
            None => Ok(()),
        }
    }

    pub fn submit(&mut self, now: Now, spec: &TaskSpec, past: Past<'_>) -> Result<Accepted, Refusal> {
        if let Some(id) = spec.unique.as_deref().and_then(|key| self.uniques.get(key)) {
            return Ok(Accepted { id: *id, accepted_ms: self.tasks[id].accepted_ms, is_new: false });
        }
        self.admit(spec, 1, past)?;
        let accepted_ms = now.wall_ms.max(self.accepted_ms);
        let id = TaskId(self.last_task.0 + 1);
        self.total(&spec.queue).accepted += spec.count();
        self.enter(&Stored::new(id, spec, accepted_ms), past);
        self.conclude();
        Ok(Accepted { id, accepted_ms, is_new: true })
    }

    /// Ensures that assigned numbers are never reused, even if their tasks have been deleted.
    pub fn skip_to(&mut self, last_task: TaskId, last_worker: muster_task::WorkerId) {
        self.last_task = self.last_task.max(last_task);
        self.last_worker = self.last_worker.max(last_worker);
    }

    /// Adds a task.
    pub(crate) fn enter(&mut self, stored: &Stored<'_>, past: Past<'_>) {
        let (id, spec) = (stored.id, stored.spec);
        self.last_task = self.last_task.max(id);
        self.accepted_ms = self.accepted_ms.max(stored.accepted_ms);
        let total = u32::try_from(spec.count()).expect("`check` limits it");
        let shape = self.shapes.enter(SchedulingClass::of(spec));
        let task = Task { shape, total, accepted_ms: stored.accepted_ms, history: None };
        assert!(self.tasks.insert(id, task).is_none(), "task {id} is there already");
        let kept = self.shapes.get_mut(shape);
        kept.waiting += u64::from(total);
        kept.ready_items += u64::from(total);
        // Everything about the task must be known before it can become ready.
        self.with(id, |task| {
            let has_story = spec.group.is_some()
                || spec.unique.is_some()
                || spec.not_before.is_some()
                || spec.deadline.is_some()
                || spec.max_failures.is_some()
                || !spec.after.is_empty();
            if has_story {
                let history = task.history_mut();
                history.group = spec.group.as_deref().map(Into::into);
                history.unique = spec.unique.as_deref().map(Into::into);
                history.deadline_ms = spec.deadline.map(muster_types::Timestamp::as_millisecond);
                history.not_before_ms = spec.not_before.map(muster_types::Timestamp::as_millisecond);
                history.failures_max = spec.max_failures;
                history.held_by = u32::from(history.not_before_ms.is_some());
            }
        });
        let Some(history) = self.tasks[&id].history.as_ref() else { return };
        let (group, unique) = (history.group.clone(), history.unique.clone());
        for (date, wall_ms) in [(Date::Begin, history.not_before_ms), (Date::Deadline, history.deadline_ms)] {
            if let Some(wall_ms) = wall_ms {
                self.timers.at(wall_ms, id, date);
            }
        }
        if let Some(name) = group {
            self.enter_group(&name, id);
        }
        if let Some(key) = unique {
            self.uniques.entry(key).or_insert(id);
        }
        // Only a task that runs has certainly waited for its dependencies. Earlier runs may precede a rerun of both.
        if !stored.items.iter().any(|item| matches!(item.at, Where::Worker(_))) {
            self.follow_all(id, &spec.after, past);
        }
    }

    fn follow_all(&mut self, id: TaskId, after: &[Dependency], past: Past<'_>) {
        for Dependency { on, even_failed } in after {
            let follower = Follower { task: id, even_failed: *even_failed };
            let waits = match on {
                DependsOn::Task(before) if *before == id => false,
                DependsOn::Task(before) => self.tasks.get_mut(before).is_some_and(|task| {
                    task.history_mut().followers.push(follower);
                    true
                }),
                DependsOn::Group(name) => self.follow_group(name, follower),
            };
            if waits {
                self.with(id, |task| task.history_mut().held_by += 1);
            }
            let is_past = !waits || matches!(on, DependsOn::Group(_));
            if is_past && !even_failed && past(on) == PastState::NotSucceeded {
                self.cancel_follower(id, &on.to_string());
            }
        }
    }

    fn is_live(&self, on: &DependsOn) -> bool {
        match on {
            DependsOn::Task(id) => self.tasks.contains_key(id),
            DependsOn::Group(name) => self.is_group_live(name),
        }
    }
}
