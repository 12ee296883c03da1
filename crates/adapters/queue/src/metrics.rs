//! Prometheus metrics of the queue.

use std::fmt;
use std::sync::Arc;

use muster_queue::{BOUNDS_S, Histogram, Now, Queue, Totals};
use muster_task::QueueStats;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

/// Name, description and value.
type Figure<F, T> = (&'static str, &'static str, fn(&F) -> T);

type OfTotals = fn(&Totals) -> &Histogram;

/// The state at the last call of `TaskQueue::count`.
#[derive(Debug, Default)]
pub(crate) struct Figures {
    queues: Vec<(QueueStats, Totals)>,
    workers: usize,
    late_results: u64,
}

/// Pass it to `Registry::register_collector`.
#[derive(Debug, Clone)]
pub struct QueueMetrics(pub(crate) Arc<Mutex<Figures>>);

impl Figures {
    pub(crate) fn of(queue: &Queue, now: Now) -> Self {
        let totals = |name: &str| queue.totals().iter().find(|(of, _)| of.as_str() == name).map(|(_, totals)| totals);
        let with_totals = |stats: QueueStats| (totals(&stats.queue).cloned().unwrap_or_default(), stats);
        let queues = queue.stats(now).into_iter().map(with_totals).map(|(totals, stats)| (stats, totals)).collect();
        Self { queues, workers: queue.workers().count(), late_results: queue.late_results() }
    }
}

impl Collector for QueueMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let figures = self.0.lock();
        let gauges: [Figure<QueueStats, f64>; 3] = [
            ("tasks_waiting", "Waiting runs, for any reason", |stats| number(stats.waiting)),
            ("tasks_running", "Runs assigned to workers", |stats| number(stats.running)),
            ("tasks_oldest_waiting_seconds", "Age of the longest-waiting task that could run", |stats| {
                number(stats.oldest_waiting_ms) / 1000.0
            }),
        ];
        for (name, help, value) in gauges {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (stats, _) in &figures.queues {
                family.encode_family(&[("queue", stats.queue.as_str())])?.encode_gauge(&value(stats))?;
            }
        }
        let counters: [Figure<Totals, u64>; 4] = [
            ("tasks_accepted", "Runs submitted", |totals| totals.accepted),
            ("tasks_succeeded", "Runs that succeeded", |totals| totals.succeeded),
            ("tasks_failed", "Runs that failed and are not retried", |totals| totals.failed),
            ("tasks_retried", "Runs that were retried", |totals| totals.retried),
        ];
        for (name, help, value) in counters {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for (stats, totals) in &figures.queues {
                let labels = [("queue", stats.queue.as_str())];
                family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, u64>(&value(totals), None)?;
            }
        }
        let histograms: [(&str, &str, OfTotals); 2] = [
            ("tasks_wait_seconds", "Time from submission to the first start", |totals| &totals.waits),
            ("tasks_run_seconds", "How long runs took", |totals| &totals.durations),
        ];
        for (name, help, value) in histograms {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
            for (stats, totals) in &figures.queues {
                encode_histogram(family.encode_family(&[("queue", stats.queue.as_str())])?, value(totals))?;
            }
        }
        let mut workers = encoder.encode_descriptor("workers", "Workers that are attached", None, MetricType::Gauge)?;
        workers.encode_gauge(&number(figures.workers as u64))?;
        let help = "Results rejected because the run had been assigned to another worker";
        let mut late = encoder.encode_descriptor("tasks_late_results", help, None, MetricType::Counter)?;
        late.encode_counter::<NoLabelSet, _, u64>(&figures.late_results, None)
    }
}

fn encode_histogram(mut encoder: MetricEncoder<'_>, histogram: &Histogram) -> Result<(), fmt::Error> {
    let bounds = BOUNDS_S.into_iter().chain([f64::INFINITY]);
    let buckets: Vec<(f64, u64)> = bounds.zip(histogram.counts).collect();
    encoder.encode_histogram::<NoLabelSet>(histogram.sum_s, histogram.counts.iter().sum(), &buckets, None)
}

#[expect(clippy::cast_precision_loss, reason = "counts stay far below 2^53")]
fn number(count: u64) -> f64 {
    count as f64
}
