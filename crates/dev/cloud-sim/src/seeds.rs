//! Runs a test once for each seed, in simulated time.

/// Returns how many seeds it has run. `MUSTER_SEED` selects one.
pub fn for_seeds<F: Future<Output = ()>>(count: u64, test: impl Fn(u64) -> F) -> u64 {
    let chosen = std::env::var("MUSTER_SEED").ok().map(|seed| seed.parse::<u64>().unwrap());
    let seeds = chosen.map_or(0..count, |seed| seed..seed + 1);
    for seed in seeds.clone() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(test(seed));
    }
    seeds.end - seeds.start
}
