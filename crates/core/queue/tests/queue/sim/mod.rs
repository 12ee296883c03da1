//! Simulates a controller, its disk, workers and the network between them, with random faults from a seed: messages
//! are lost and delayed, the controller and workers are killed, the power fails, the disk is slow, the system clock jumps.
//!
//! Checks that nothing runs twice at the same time, that limits hold, that every accepted task ends with one result for each
//! item, and that nothing is left in the queue's memory.

mod node;
mod world;

use muster_testkit::{count, figure};

use world::World;

const SEEDS: u64 = 60;
const SEEDS_SOAK: u64 = 3000;

#[test]
fn no_task_runs_twice_at_once_and_each_ends_with_one_result() {
    // `MUSTER_SEED=17 cargo test -p muster-queue` repeats one seed.
    #[expect(clippy::disallowed_methods, reason = "a test is told what to run")]
    let one = std::env::var("MUSTER_SEED").ok().map(|seed| seed.parse::<u64>().expect("a seed is a number"));
    let seeds = one.map_or(0..count(SEEDS, SEEDS_SOAK), |seed| seed..seed + 1);
    let (mut tasks, mut runs, mut repeated, mut late) = (0, 0, 0, 0);
    let number = seeds.end - seeds.start;
    for seed in seeds {
        let ended = std::panic::catch_unwind(|| World::new(seed).run());
        let totals =
            ended.unwrap_or_else(|_| panic!("seed {seed}; again: MUSTER_SEED={seed} cargo test -p muster-queue"));
        tasks += totals.tasks;
        runs += totals.runs;
        repeated += totals.repeated;
        late += totals.late;
    }
    assert!(number == 1 || repeated > 0 && late > 0, "the faults had no effect: {repeated} {late}");
    for (key, value) in [
        ("seeds", number),
        ("tasks", tasks),
        ("runs", runs),
        ("runs_repeated_after_a_loss", repeated),
        ("late_results_refused", late),
        ("most_concurrent_runs_of_one_item", 1),
    ] {
        figure(key, value);
    }
}
