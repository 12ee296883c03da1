//! Runs one program for each number of a range, several at a time, within one run.

use std::io::Write as _;
use std::os::fd::AsFd as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use muster_sys::launch::Launcher;
use muster_sys::process::Usage;
use muster_task::template::fill;
use muster_task::{Batch, Items, Outcome, RunId, Stream, TaskSpec};
use parking_lot::Mutex;

use crate::output::{Collector, Quiet};
use crate::process::{self, Environment};
use crate::shortage::retry_on_shortage;
use crate::slot::{Finished, Slot};

const FAILED_ITEMS_MAX: usize = 100;
/// The limit of one program's output.
const ITEM_BYTES_MAX: usize = 1 << 20;
const ITEM_BUFFER_BYTES: usize = 16 * 1024;
const PARALLEL_MAX: u64 = 256;

pub(crate) struct BatchRun<'a> {
    pub(crate) run: RunId,
    pub(crate) spec: &'a TaskSpec,
    pub(crate) batch: &'a Batch,
    pub(crate) environment: &'a [(String, String)],
    pub(crate) until: Option<Instant>,
}

/// Shared by the threads of a batch.
struct Progress<'a, 'b> {
    next: AtomicU64,
    halted: AtomicBool,
    done: Mutex<Done<'a, 'b>>,
}

struct Done<'a, 'b> {
    streams: [&'a mut Collector<'b>; 2],
    finished: Finished,
    /// The failure with the lowest number, because the order of completion is random.
    failure: Option<(u64, Outcome)>,
    halt: Option<Outcome>,
    /// Whether any program has run.
    has_begun: bool,
}

/// Each program's output is prefixed with its number, as in `7: text`. The batch succeeds if all programs do; otherwise its
/// outcome is that of the first failure.
pub(crate) fn run(slot: &mut Slot, order: &BatchRun<'_>, streams: [&mut Collector<'_>; 2]) -> (Outcome, Finished) {
    let Batch { first, last, step, parallel } = *order.batch;
    let items = Items::range(first, last, step);
    let parallel = match parallel {
        0 => order.spec.needs.cpu_milli.div_ceil(1000),
        number => number.into(),
    };
    let threads = parallel.clamp(1, PARALLEL_MAX).min(items.count());
    let done = Done { streams, finished: Finished::default(), failure: None, halt: None, has_begun: false };
    let progress = Progress { next: AtomicU64::new(0), halted: AtomicBool::new(false), done: Mutex::new(done) };
    let around = slot.environment_of_run();
    let null = &slot.shared.null;
    std::thread::scope(|scope| {
        for _ in 1..threads {
            let thread = std::thread::Builder::new().name("batch".to_owned());
            // If the machine cannot start more threads, the existing ones do the work.
            if let Err(error) = thread.spawn_scoped(scope, || work(order, &items, &progress, &around, null)) {
                tracing::warn!(%error, "a batch runs fewer programs at a time than configured");
                break;
            }
        }
        work(order, &items, &progress, &around, null);
    });
    let Done { finished, failure, halt, has_begun, .. } = progress.done.into_inner();
    slot.clear();
    let halt = halt.map(|halt| match halt {
        // Otherwise another worker would repeat the whole batch.
        Outcome::NoResources { message } if has_begun => Outcome::NotStarted { message },
        halt => halt,
    });
    let outcome = halt.or(failure.map(|(_, outcome)| outcome)).unwrap_or(Outcome::Exited { code: 0 });
    (slot.explain(outcome), finished)
}

fn work(
    order: &BatchRun<'_>,
    items: &Items,
    progress: &Progress<'_, '_>,
    around: &Environment<'_>,
    null: &std::fs::File,
) {
    let mut launcher = Launcher::default();
    let mut buffer = vec![0; ITEM_BUFFER_BYTES];
    while !progress.halted.load(Ordering::Relaxed) {
        let index = progress.next.fetch_add(1, Ordering::Relaxed);
        let Some(value) = items.value(index) else { return };
        let mut stdout = Collector::new(order.run, Stream::Stdout, ITEM_BYTES_MAX, &Quiet);
        let mut stderr = Collector::new(order.run, Stream::Stderr, ITEM_BYTES_MAX, &Quiet);
        let (outcome, usage) = match fill(&order.spec.command, &value) {
            Err(error) => (Outcome::NotStarted { message: error.to_string() }, Usage::default()),
            Ok(command) => {
                let item = process::ProcessRun {
                    run: order.run,
                    command: &command,
                    environment: order.environment,
                    directory: order.spec.directory.as_deref().map(Path::new),
                    until: order.until,
                    input: null.as_fd(),
                };
                retry_on_shortage(around.stop_signal, order.run, || {
                    process::run(&mut launcher, &item, around, &mut buffer, [&mut stdout, &mut stderr])
                })
            }
        };
        let mut done = progress.done.lock();
        if matches!(outcome, Outcome::Stopped | Outcome::TimedOut | Outcome::NoResources { .. }) {
            progress.halted.store(true, Ordering::Relaxed);
            done.halt = Some(outcome.clone());
        }
        done.add(index, &value, outcome, usage, [&stdout, &stderr]);
    }
}

impl Done<'_, '_> {
    fn add(&mut self, index: u64, value: &str, outcome: Outcome, usage: Usage, written: [&Collector<'_>; 2]) {
        for (index, (all, item)) in self.streams.iter_mut().zip(written).enumerate() {
            // Every item has a line in the batch's output, and those that wrote errors have one in its error output.
            if index > 0 && item.total == 0 {
                continue;
            }
            let mut text = Vec::with_capacity(item.kept.len() + value.len() + 3);
            // Writing to a Vec cannot fail.
            write!(text, "{value}: ").expect("a Vec takes everything");
            text.extend_from_slice(&item.kept);
            if !text.ends_with(b"\n") {
                text.push(b'\n');
            }
            all.write(&text);
            all.tick(Instant::now());
        }
        let finished = &mut self.finished;
        finished.usage.cpu += usage.cpu;
        finished.usage.memory_bytes_max = finished.usage.memory_bytes_max.max(usage.memory_bytes_max);
        self.has_begun |= !matches!(outcome, Outcome::NoResources { .. });
        if outcome.is_success() {
            return;
        }
        if finished.failed_items.len() < FAILED_ITEMS_MAX {
            finished.failed_items.push(format!("{value}: {outcome}"));
        }
        if self.failure.as_ref().is_none_or(|(before, _)| index < *before) {
            self.failure = Some((index, outcome));
        }
    }
}
