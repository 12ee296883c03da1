//! Measures how many short programs per second can be started: by slots, and by the standard library alone, in turns.
//!
//! `cargo run --release -p muster-executor --example spawn [COUNT]`

#![expect(clippy::unwrap_used, clippy::print_stdout, reason = "a benchmark that prints its results")]

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use muster_executor::{Assignment, Shared, Sink, Slot};
use muster_task::{OutputChunk, Run, RunId, TaskId, TaskSpec};

const PROGRAM: &str = "/bin/true";
const ROUNDS: usize = 3;

struct Quiet;

impl Sink for Quiet {
    fn has_room(&self) -> bool {
        true
    }

    fn take(&self, _: OutputChunk) {}
}

/// Programs per second, with one thread per processor.
fn measure(count: u64, work: impl Fn(usize, &dyn Fn() -> Option<u64>) + Sync) -> f64 {
    let threads = std::thread::available_parallelism().unwrap().get();
    let next = AtomicU64::new(0);
    let begun = Instant::now();
    std::thread::scope(|scope| {
        for thread in 0..threads {
            let (work, next) = (&work, &next);
            scope.spawn(move || {
                work(thread, &|| Some(next.fetch_add(1, Ordering::Relaxed)).filter(|number| *number < count));
            });
        }
    });
    #[expect(clippy::cast_precision_loss, reason = "counts are small")]
    let count = count as f64;
    count / begun.elapsed().as_secs_f64()
}

fn main() {
    let count = std::env::args().nth(1).map_or(10_000, |count| count.parse().unwrap());
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let _entered = runtime.enter();
    let environment = BTreeMap::from([("PATH".to_owned(), "/usr/bin:/bin".to_owned())]);
    let shared = Arc::new(Shared::new(environment, None).unwrap());
    let spec = Arc::new(TaskSpec { command: vec![PROGRAM.to_owned()], ..TaskSpec::default() });
    println!("{count} of {PROGRAM} per round, exit code and output kept; programs per second");
    for _ in 0..ROUNDS {
        let floor = measure(count, |_, next| {
            while next().is_some() {
                assert!(Command::new(PROGRAM).output().unwrap().status.success());
            }
        });
        let slots = measure(count, |thread, next| {
            let mut slot = Slot::new(Arc::clone(&shared), thread).unwrap();
            while let Some(number) = next() {
                let id = RunId { task: TaskId(1), item: number, attempt: 1 };
                let run = Run { id, reply: 1, value: None, returned: 0 };
                let ended = slot.run(&Assignment { run, spec: Arc::clone(&spec), gpus: Vec::new() }, &Quiet);
                assert!(ended.outcome.is_success());
            }
        });
        println!("standard library {floor:.0}, slots {slots:.0} ({:.0} %)", slots / floor * 100.0);
    }
}
