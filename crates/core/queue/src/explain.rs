//! Explains why a task waits. Reasons are checked in the order in which they must be resolved.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;

use muster_task::{ItemCounts, Resources, TaskId, TaskSet, WorkerId};
use muster_types::Timestamp;

use crate::assign::could_run;
use crate::journal::Now;
use crate::limits::Free;
use crate::queue::Queue;
use crate::scheduling_class::{AHEAD_MAX, SchedulingClass};

/// The progress of a task that has not ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    pub counts: ItemCounts,
    /// The worker of a running item, if there is any.
    pub worker: Option<WorkerId>,
    /// It was told to stop.
    pub is_ending: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wait {
    /// It depends on others. `on` counts tasks, groups and its own start time.
    Others {
        on: u32,
    },
    Date {
        at: Timestamp,
    },
    /// All remaining items pause after a failure; the next one is retried then.
    Pause {
        ms: u64,
    },
    NoWorker,
    /// The only workers that could take it no longer accept work.
    Left {
        worker: String,
    },
    /// There are workers, but none has the resources that it requests.
    NoSuchWorker {
        needs: Resources,
        labels: Vec<(String, String)>,
        container: bool,
        /// The number of workers with Docker or Podman.
        engines: usize,
        queue: String,
        workers: usize,
    },
    Limit {
        name: String,
        running: u32,
    },
    /// An idle worker does not request it: its connection was lost, or it ended without notice.
    Unheard {
        ms: u64,
    },
    /// An idle worker does not get it, because it has failed there.
    Elsewhere {
        worker: String,
    },
    /// All suitable workers are busy.
    Busy {
        workers: usize,
        ahead: usize,
    },
    /// After a power failure.
    Quiet {
        ms: u64,
    },
}

impl Queue {
    /// The first of these tasks that has not ended.
    pub fn first_open(&self, ids: &TaskSet) -> Option<TaskId> {
        ids.ranges().iter().find_map(|range| self.open_within(range))
    }

    /// The first task in this range of numbers that has not ended.
    pub fn open_within(&self, range: &RangeInclusive<u64>) -> Option<TaskId> {
        // `BTreeMap::range` panics on an empty range.
        let range = Some(range).filter(|range| !range.is_empty())?;
        self.tasks.range(TaskId(*range.start())..=TaskId(*range.end())).next().map(|(id, _)| *id)
    }

    /// The progress of those that have not ended.
    pub fn progress_of(&self, ids: &TaskSet) -> muster_task::Progress {
        let mut sum = muster_task::Progress::default();
        for range in ids.ranges() {
            for (_, task) in self.tasks.range(TaskId(*range.start())..=TaskId(*range.end())) {
                sum.tasks += 1;
                sum.items.total += u64::from(task.total);
                if let Some(history) = &task.history {
                    sum.items.running += history.running.len() as u64;
                    sum.items.succeeded += u64::from(history.succeeded);
                    sum.items.failed += u64::from(history.failed);
                }
            }
        }
        sum
    }

    /// Tasks with running items.
    pub fn running(&self) -> BTreeSet<TaskId> {
        self.workers.values().flat_map(|worker| worker.runs.iter().map(|run| run.task)).collect()
    }

    pub fn progress(&self, id: TaskId) -> Option<Progress> {
        let task = self.tasks.get(&id)?;
        let mut counts = ItemCounts { total: u64::from(task.total), ..ItemCounts::default() };
        let Some(history) = &task.history else { return Some(Progress { counts, worker: None, is_ending: false }) };
        counts.running = history.running.len() as u64;
        (counts.succeeded, counts.failed) = (u64::from(history.succeeded), u64::from(history.failed));
        let worker = history.running.values().next().map(|lease| lease.worker);
        Some(Progress { counts, worker, is_ending: history.ending.is_some() })
    }

    /// `None` if it does not wait: it has ended, or all of its items are running.
    pub fn explain(&self, now: Now, id: TaskId) -> Option<Wait> {
        let task = self.tasks.get(&id)?;
        if task.waiting() == 0 {
            return None;
        }
        if let Some(history) = &task.history {
            if let Some(at) = history.not_before_ms.and_then(|ms| Timestamp::from_millisecond(ms).ok())
                && history.held_by == 1
            {
                return Some(Wait::Date { at });
            }
            if history.held_by > 0 {
                return Some(Wait::Others { on: history.held_by });
            }
            if !task.is_ready() {
                let due_ms = history.paused.values().map(|paused| paused.due_steady_ms).min()?;
                return Some(Wait::Pause { ms: due_ms.saturating_sub(now.steady_ms) });
            }
        }
        if self.is_quiet(now) {
            return Some(Wait::Quiet { ms: self.quiet_until_ms - now.steady_ms });
        }
        let kept = self.shapes.get(task.shape);
        let shape = &kept.shape;
        let live = || self.workers.values().filter(|worker| worker.takes_work());
        let able = live().filter(|worker| could_run(&worker.attach, shape)).count();
        let leaving = self.workers.values().filter(|worker| worker.is_leaving).map(|worker| &worker.attach);
        if able == 0
            && let Some(left) = leaving.chain(&self.left).find(|attach| could_run(attach, shape))
        {
            return Some(Wait::Left { worker: left.name.clone() });
        }
        if live().next().is_none() {
            return Some(Wait::NoWorker);
        }
        if able == 0 {
            return Some(Wait::NoSuchWorker {
                needs: shape.needs.clone(),
                labels: shape.labels.clone(),
                container: shape.container,
                engines: live().filter(|worker| worker.attach.containers).count(),
                queue: shape.queue.to_string(),
                workers: live().count(),
            });
        }
        if let Some(limit) = &shape.limit
            && self.limits.look(limit, now.steady_ms) != Free::Yes
        {
            return Some(Wait::Limit { name: limit.name.clone(), running: self.limits.running(limit) });
        }
        Some(self.wait_for_turn(now, id))
    }

    /// Why a task waits that has suitable workers.
    fn wait_for_turn(&self, now: Now, id: TaskId) -> Wait {
        let task = &self.tasks[&id];
        let able: Vec<WorkerId> = self.able_workers(&self.shapes.get(task.shape).shape).collect();
        let idle = able.iter().copied().filter(|worker| self.workers[worker].runs.is_empty());
        let (wanted, avoided): (Vec<_>, Vec<_>) = idle.partition(|worker| self.item_for(now, *worker, id).is_some());
        if let Some(ms) = wanted.iter().map(|worker| self.workers[worker].silent_ms(now)).min() {
            return Wait::Unheard { ms };
        }
        if let Some(worker) = avoided.first() {
            return Wait::Elsewhere { worker: self.workers[worker].attach.name.clone() };
        }
        let competes =
            |other: &SchedulingClass| able.iter().any(|worker| could_run(&self.workers[worker].attach, other));
        Wait::Busy { workers: able.len(), ahead: self.shapes.ahead_of(id, task, competes) }
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Others { on: 1 } => f.write_str("it depends on another task or group that has not ended"),
            Self::Others { on } => write!(f, "it depends on {on} others that have not ended"),
            Self::Date { at } => write!(f, "it does not start before {at:.0}"),
            Self::Pause { ms } => write!(f, "it failed and will be retried in {} s", ms.div_ceil(1000)),
            Self::NoWorker => f.write_str("no worker is connected; start one with `muster worker`"),
            Self::Left { worker } => {
                let back = "bring it back with `muster node resume` or `muster worker`";
                write!(f, "{worker}, which could take it, was drained or stopped; {back}")
            }
            Self::NoSuchWorker { container: true, engines: 0, workers, .. } => {
                write!(f, "it needs a container, but Docker or Podman responds on none of {workers} workers")
            }
            Self::NoSuchWorker { needs, labels, container, queue, workers, .. } => {
                write!(f, "none of {workers} workers can run it: it needs {}", processors(needs.cpus(), "CPU"))?;
                if needs.memory_bytes > 0 {
                    write!(f, ", {} of memory", muster_types::ByteSize(needs.memory_bytes))?;
                }
                if needs.gpus > 0 {
                    write!(f, ", {}", processors(needs.gpus, "GPU"))?;
                }
                for (name, amount) in &needs.custom {
                    write!(f, ", {amount} of {name}")?;
                }
                for (name, value) in labels {
                    write!(f, ", the label {name}={value}")?;
                }
                write!(f, "{} in queue {queue}", if *container { ", containers" } else { "" })
            }
            Self::Limit { name, running } => write!(f, "the limit {name} is reached: {running} are running"),
            Self::Unheard { ms } => {
                write!(f, "an idle worker could take it, but has been silent for {} s", ms / 1000)
            }
            Self::Elsewhere { worker } => write!(f, "it has failed on {worker}, so only other workers run it"),
            Self::Busy { workers: 1, ahead: 0 } => f.write_str("it is next; the one worker that could take it is busy"),
            Self::Busy { workers, ahead: 0 } => write!(f, "it is next; {workers} workers that could take it are busy"),
            Self::Busy { workers, ahead } => {
                let more = if *ahead == AHEAD_MAX { "at least " } else { "" };
                let plural = if *workers == 1 { "" } else { "s" };
                write!(f, "{more}{ahead} tasks are ahead of it, for {workers} worker{plural}")
            }
            Self::Quiet { ms } => write!(
                f,
                "the controller's machine had a power failure; tasks start again in {} s, when all earlier runs have ended",
                ms.div_ceil(1000)
            ),
        }
    }
}

/// Such as `1 GPU` and `0.5 CPUs`.
fn processors(number: impl fmt::Display, kind: &str) -> String {
    let number = number.to_string();
    format!("{number} {kind}{}", if number == "1" { "" } else { "s" })
}
