//! Dependencies of tasks on other tasks, or on groups of tasks.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::Arc;

use muster_task::{TaskId, TaskState};

use crate::queue::Queue;
use crate::task::Follower;

/// Ends the reason of a task that its dependency has cancelled. Stored tasks are recognised by it, so it must not change.
const DEPENDENCY_FAILED: &str = ", on which it depends, did not succeed";

/// Whether a task with this reason was cancelled because of a dependency, and not by a person.
pub fn is_due_to_dependency(reason: &str) -> bool {
    reason.ends_with(DEPENDENCY_FAILED)
}

/// Kept as long as one of its tasks has not ended or another task waits for it.
#[derive(Default)]
pub(crate) struct Group {
    live: BTreeSet<TaskId>,
    /// The tasks that did not succeed. Each counts for the tasks that were accepted after it.
    failed: BTreeSet<TaskId>,
    waiting: BTreeMap<TaskId, bool>,
}

impl Queue {
    /// Whether a task of this group has not ended.
    pub fn is_group_live(&self, name: &str) -> bool {
        self.groups.contains_key(name)
    }

    pub(crate) fn enter_group(&mut self, name: &Arc<str>, task: TaskId) {
        let group = self.groups.entry(Arc::clone(name)).or_default();
        group.failed.remove(&task);
        group.live.insert(task);
    }

    /// `failed`: an ended task of the group did not succeed. Returns whether there is anything to wait for.
    pub(crate) fn follow_group(&mut self, name: &str, follower: Follower) -> bool {
        let Some(group) = self.groups.get_mut(name) else { return false };
        if group.live.range(..follower.task).next().is_none() {
            return false;
        }
        group.waiting.insert(follower.task, follower.even_failed);
        true
    }

    pub(crate) fn leave_group(&mut self, name: &Arc<str>, task: TaskId, state: TaskState) {
        let group = self.groups.get_mut(name).expect("a group holds its tasks");
        group.live.remove(&task);
        if state != TaskState::Succeeded {
            group.failed.insert(task);
        }
        let failed_first = group.failed.first().copied();
        let mut free = Vec::new();
        while let Some(entry) = group.waiting.first_entry() {
            // It waits for the tasks before it, and may itself belong to the group.
            if group.live.first().is_some_and(|live| live < entry.key()) {
                break;
            }
            let (task, even_failed) = entry.remove_entry();
            free.push(Follower { task, even_failed });
        }
        if group.live.is_empty() && group.waiting.is_empty() {
            self.groups.remove(name);
        }
        for follower in free {
            let succeeded = failed_first.is_none_or(|failed| failed > follower.task);
            self.release_follower(follower, &format!("a task of group {name}"), succeeded);
        }
    }

    pub(crate) fn release_follower(&mut self, follower: Follower, whom: &str, succeeded: bool) {
        if succeeded || follower.even_failed {
            self.with(follower.task, |task| task.history_mut().held_by -= 1);
        } else {
            self.cancel_follower(follower.task, whom);
        }
    }

    pub(crate) fn cancel_follower(&mut self, task: TaskId, whom: &str) {
        self.end(task, TaskState::Cancelled, &format!("{whom}{DEPENDENCY_FAILED}").into());
    }
}
