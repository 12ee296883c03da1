//! Runs the cases of the contract suite that apply to simulated machines, one for each seed.

use std::time::Duration;

use muster_provider::contract::{self, Fixture, Outcome};

/// Simulated machines run no programs and cannot be frozen.
const NEED_MACHINES: [&str; 6] = ["answers", "keep_the_data", "outlives", "killed", "paused", "cut_off"];

/// Panics unless the case of this seed passes. Needs a runtime with paused time.
pub async fn run_contract(seed: u64, fixture: Fixture) {
    let mut cases = contract::names();
    cases.retain(|case| !NEED_MACHINES.iter().any(|word| case.contains(word)));
    let case = cases[usize::try_from(seed).unwrap() % cases.len()];
    let result = contract::run_case(case, Fixture { limit: Duration::from_hours(1), ..fixture }).await;
    assert_eq!(result.outcome, Outcome::Passed, "seed {seed}: {case}");
}
