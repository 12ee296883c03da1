//! Simulated clusters: measures how fast messages spread, and checks that no running member is declared dead. All from a
//! seed.

mod chaos;
mod speed;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use muster_gossip::Tuning;
use world::World;

/// If set at build time, only this seed is run.
const SEED: Option<&str> = option_env!("MUSTER_GOSSIP_SEED");

/// Runs a scenario with several seeds. A failure message says how to repeat the run.
fn with_seeds(test: &str, seeds: u64, scenario: impl Fn(u64)) {
    let seeds = match SEED {
        Some(seed) => vec![seed.parse().expect("the seed is a number")],
        None => (1..=seeds).collect(),
    };
    for seed in seeds {
        if let Err(cause) = catch_unwind(AssertUnwindSafe(|| scenario(seed))) {
            let text = cause.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| cause.downcast_ref::<&str>().copied()).unwrap_or("it panicked");
            panic!(
                "seed {seed}: {text}\nrun it again: MUSTER_GOSSIP_SEED={seed} cargo test -p muster-gossip --test simulation {test}"
            );
        }
    }
}

/// Members that all know each other.
fn cluster(world: &mut World, count: usize) {
    cluster_by(world, count, Tuning::ours());
}

fn cluster_by(world: &mut World, count: usize, tuning: Tuning) {
    for number in 0..count {
        world.add(|config| config.tuning = tuning);
        if number > 0 {
            world.join(number, 0);
        }
    }
    let joined = world.run_until(Duration::from_mins(2), |world| all_see(world, count));
    assert!(joined.is_some(), "{count} members do not know each other after two minutes");
    world.observed.clear();
}

/// Whether every running member considers this many members alive.
fn all_see(world: &World, alive: usize) -> bool {
    (0..world.len()).filter(|number| world.is_up(*number)).all(|number| world.alive_seen(number) == alive)
}

/// The value below which this percentage of the values lies.
fn percentile(values: &mut [Duration], hundredths: usize) -> Duration {
    values.sort();
    values[(values.len() * hundredths / 100).min(values.len() - 1)]
}
