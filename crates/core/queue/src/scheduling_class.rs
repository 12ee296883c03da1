//! Groups tasks with equal requirements into classes, so that checking the first task of a class is sufficient. Each class keeps
//! its ready tasks in order, and the classes are ordered by their first task.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use muster_task::{Limit, QueueName, Resources, RetryRule, TaskId, TaskSpec};

use crate::task::Task;

/// Counting the tasks before another one stops here.
pub(crate) const AHEAD_MAX: usize = 10_000;
/// The waiting time that one point of priority outweighs.
const PRIORITY_POINT_MS: i64 = 60_000;
/// Higher priorities have no further effect, which keeps the product with the above small.
const PRIORITY_MAX: i32 = 1_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClassId(u32);

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct SchedulingClass {
    pub(crate) queue: QueueName,
    pub(crate) priority: i32,
    pub(crate) needs: Resources,
    pub(crate) labels: Vec<(String, String)>,
    pub(crate) container: bool,
    pub(crate) has_files: bool,
    pub(crate) limit: Option<Limit>,
    pub(crate) retry: Vec<RetryRule>,
}

/// The first ready task of a class. The lowest comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Head {
    /// Its time of acceptance, minus the effect of its priority: all tasks age equally, so the order never changes.
    place_ms: i64,
    task: TaskId,
    pub(crate) shape: ClassId,
}

pub(crate) struct Kept {
    pub(crate) shape: Arc<SchedulingClass>,
    /// The number of its tasks that have not ended.
    tasks: u64,
    ready: BTreeSet<(i64, TaskId)>,
    /// The average duration of recent runs; 0 before the first.
    pub(crate) mean_us: f64,
    /// The number of waiting items.
    pub(crate) waiting: u64,
    /// How many of them belong to ready tasks.
    pub(crate) ready_items: u64,
    pub(crate) running: u64,
}

#[derive(Default)]
pub(crate) struct Classes {
    ids: HashMap<Arc<SchedulingClass>, ClassId>,
    kept: Vec<Option<Kept>>,
    free: Vec<ClassId>,
    heads: BTreeSet<Head>,
}

impl SchedulingClass {
    pub(crate) fn of(spec: &TaskSpec) -> Self {
        Self {
            queue: spec.queue.clone(),
            priority: spec.priority.clamp(-PRIORITY_MAX, PRIORITY_MAX),
            needs: spec.needs.clone(),
            labels: spec.labels.iter().map(|(name, value)| (name.clone(), value.clone())).collect(),
            container: spec.container.is_some(),
            has_files: !spec.files.is_empty(),
            limit: spec.limit.clone(),
            retry: spec.retry.clone(),
        }
    }

    fn place_ms(&self, accepted_ms: i64) -> i64 {
        accepted_ms - i64::from(self.priority) * PRIORITY_POINT_MS
    }
}

impl Kept {
    /// In the order in which they are to start. `from` has the time of acceptance and the number of the first.
    pub(crate) fn ready_tasks(&self, from: Option<(i64, TaskId)>) -> impl Iterator<Item = TaskId> {
        self.ready.range(from.unwrap_or((i64::MIN, TaskId(0)))..).map(|(_, task)| *task)
    }

    /// When the oldest ready task was accepted.
    pub(crate) fn oldest_ms(&self) -> Option<i64> {
        self.ready.first().map(|(accepted_ms, _)| *accepted_ms)
    }
}

impl Classes {
    pub(crate) fn enter(&mut self, shape: SchedulingClass) -> ClassId {
        if let Some(id) = self.ids.get(&shape).copied() {
            self.get_mut(id).tasks += 1;
            return id;
        }
        let shape = Arc::new(shape);
        let kept = Kept {
            shape: Arc::clone(&shape),
            tasks: 1,
            ready: BTreeSet::new(),
            mean_us: 0.0,
            waiting: 0,
            ready_items: 0,
            running: 0,
        };
        let id = if let Some(id) = self.free.pop() {
            self.kept[id.0 as usize] = Some(kept);
            id
        } else {
            self.kept.push(Some(kept));
            ClassId(u32::try_from(self.kept.len() - 1).expect("fewer shapes than tasks, and those fit"))
        };
        self.ids.insert(shape, id);
        id
    }

    pub(crate) fn leave(&mut self, id: ClassId) {
        let kept = self.get_mut(id);
        kept.tasks -= 1;
        if kept.tasks == 0 {
            assert!(kept.ready.is_empty() && kept.waiting == 0 && kept.running == 0, "a shape without tasks has none");
            let kept = self.kept[id.0 as usize].take().expect("it is there");
            self.ids.remove(&kept.shape);
            self.free.push(id);
        }
    }

    pub(crate) fn get(&self, id: ClassId) -> &Kept {
        self.kept[id.0 as usize].as_ref().expect("a task has it")
    }

    pub(crate) fn get_mut(&mut self, id: ClassId) -> &mut Kept {
        self.kept[id.0 as usize].as_mut().expect("a task has it")
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Kept> {
        self.kept.iter().flatten()
    }

    /// Adds a task to the ready ones, or removes it. Idempotent.
    pub(crate) fn set_ready(&mut self, id: ClassId, accepted_ms: i64, task: TaskId, is_ready: bool) {
        let before = self.head(id);
        let ready = &mut self.get_mut(id).ready;
        let changed = if is_ready { ready.insert((accepted_ms, task)) } else { ready.remove(&(accepted_ms, task)) };
        if !changed {
            return;
        }
        let after = self.head(id);
        if before != after {
            if let Some(head) = before {
                self.heads.remove(&head);
            }
            self.heads.extend(after);
        }
    }

    fn head(&self, id: ClassId) -> Option<Head> {
        let kept = self.get(id);
        let (accepted_ms, task) = *kept.ready.first()?;
        Some(Head { place_ms: kept.shape.place_ms(accepted_ms), task, shape: id })
    }

    /// The number of ready tasks before this one, over the classes that compete with it, at most `AHEAD_MAX`.
    pub(crate) fn ahead_of(&self, id: TaskId, task: &Task, competes: impl Fn(&SchedulingClass) -> bool) -> usize {
        let own = Head { place_ms: self.get(task.shape).shape.place_ms(task.accepted_ms), task: id, shape: task.shape };
        let before = |head: &Head| {
            let kept = self.get(head.shape);
            // The same position, expressed with this class's priority.
            let accepted_ms = own.place_ms - kept.shape.place_ms(0);
            kept.ready.range(..(accepted_ms, id)).take(AHEAD_MAX).count()
        };
        let heads = self.heads.range(..own).take(AHEAD_MAX).filter(|head| competes(&self.get(head.shape).shape));
        heads.map(before).sum::<usize>().min(AHEAD_MAX)
    }

    /// The first head after this one; the first of all for `None`.
    pub(crate) fn next_head(&self, after: Option<Head>) -> Option<Head> {
        match after {
            None => self.heads.first().copied(),
            Some(head) => {
                use std::ops::Bound::{Excluded, Unbounded};
                self.heads.range((Excluded(head), Unbounded)).next().copied()
            }
        }
    }
}
