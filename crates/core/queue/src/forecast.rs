//! Estimates the remaining work, and when it will be finished.

use std::collections::BTreeMap;

use muster_task::{Attach, QueueName, QueueStats};

use crate::assign::could_run;
use crate::journal::Now;
use crate::queue::Queue;
use crate::scale::Load;
use crate::scheduling_class::Kept;
use crate::totals::Totals;

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Forecast {
    /// Items that wait or run.
    pub items: u64,
    /// Items of classes of which none has ended yet; the average of the others is assumed.
    pub unknown: u64,
    /// Further items that none of the workers can run.
    pub without_worker: u64,
    /// CPU time that they will take; `None` while nothing has ended.
    pub cpu_seconds: Option<f64>,
}

impl Forecast {
    /// The remaining time with this many CPUs.
    pub fn seconds(&self, cpus: f64) -> Option<f64> {
        self.cpu_seconds.filter(|_| cpus > 0.0).map(|seconds| seconds / cpus)
    }
}

impl Queue {
    /// `queue`: only this queue. Running items are assumed to be half done.
    pub fn forecast(&self, queue: Option<&str>) -> Forecast {
        let kinds = self.shapes.all().filter(|kept| queue.is_none_or(|queue| kept.shape.queue.as_str() == queue));
        // Without any workers, the estimate is for those that will come.
        let has_workers = self.workers().next().is_some();
        let (runnable, others): (Vec<_>, Vec<_>) =
            kinds.partition(|kept| !has_workers || self.workers().any(|(_, attach)| could_run(attach, &kept.shape)));
        let without_worker = others.iter().map(|kept| kept.waiting).sum();
        Forecast { without_worker, ..forecast(runnable.into_iter().map(|kept| (kept, kept.waiting))) }
    }

    /// The current work for workers like these. Tasks that wait for a start time or for other tasks do not count.
    #[expect(clippy::cast_precision_loss, reason = "an estimate")]
    pub fn load(&self, now: Now, workers: &[Attach]) -> Load {
        let kinds = || self.shapes.all().filter(|kept| workers.iter().any(|attach| could_run(attach, &kept.shape)));
        let Forecast { items, cpu_seconds, .. } = forecast(kinds().map(|kept| (kept, kept.ready_items)));
        let oldest_ms = kinds().filter_map(Kept::oldest_ms).min().map_or(0, |accepted_ms| now.wall_ms - accepted_ms);
        Load { items, cpu_seconds, oldest_s: oldest_ms.max(0) as f64 / 1000.0 }
    }

    /// Statistics of every queue that has tasks or was used since the service started.
    pub fn stats(&self, now: Now) -> Vec<QueueStats> {
        let of = |(name, total): (&QueueName, &Totals)| {
            let (succeeded, failed, retried) = (total.succeeded, total.failed, total.retried);
            let stats = QueueStats { queue: name.to_string(), succeeded, failed, retried, ..QueueStats::default() };
            (name.clone(), stats)
        };
        let mut queues: BTreeMap<QueueName, QueueStats> = self.totals.iter().map(of).collect();
        for kept in self.shapes.all() {
            let name = &kept.shape.queue;
            let unused = || QueueStats { queue: name.to_string(), ..QueueStats::default() };
            let stats = queues.entry(name.clone()).or_insert_with(unused);
            stats.waiting += kept.waiting;
            stats.running += kept.running;
            let age_ms = kept.oldest_ms().map_or(0, |accepted_ms| now.wall_ms - accepted_ms);
            stats.oldest_waiting_ms = stats.oldest_waiting_ms.max(u64::try_from(age_ms).unwrap_or(0));
        }
        queues.into_values().collect()
    }
}

/// `kinds`: classes of tasks, each with the number of its waiting items.
#[expect(clippy::cast_precision_loss, reason = "an estimate")]
fn forecast<'a>(kinds: impl Iterator<Item = (&'a Kept, u64)>) -> Forecast {
    let (mut items, mut known, mut cpu_seconds) = (0, 0, 0.0);
    for (kept, waiting) in kinds {
        items += waiting + kept.running;
        if kept.mean_us > 0.0 {
            known += waiting + kept.running;
            let runs = waiting as f64 + kept.running as f64 / 2.0;
            cpu_seconds += runs * kept.mean_us / 1e6 * kept.shape.needs.cpu_milli as f64 / 1000.0;
        }
    }
    let scale = if known > 0 { items as f64 / known as f64 } else { 1.0 };
    Forecast {
        items,
        unknown: items - known,
        without_worker: 0,
        cpu_seconds: (known > 0 || items == 0).then_some(cpu_seconds * scale),
    }
}
