//! Runs random sequences: those of fixed seeds in every test run, and those of new seeds in a soak.

use std::time::{Duration, Instant, SystemTime};

use muster_testkit::figure;

use crate::generate;
use crate::known::{KNOWN, unseen_symptoms};
use crate::search::{assert_all_known, number_in, run_all};
use crate::sequence::Sequence;

/// Their sequences are short, and have no kills, whose effect depends on timing. Choose again when features change.
const FIXED_SEEDS: [u64; 3] = [1001, 1003, 1013];

/// `MUSTER_EDITS` replaces the seeds by sequences, one in each line.
#[test]
fn fixed_seeds_break_no_law_in_a_new_way() {
    let sequences: Vec<Sequence> = match std::env::var("MUSTER_EDITS") {
        Ok(text) => text.trim().lines().map(Sequence::parse).collect(),
        Err(_) => FIXED_SEEDS.map(generate::random).into(),
    };
    assert!(!sequences.is_empty(), "MUSTER_EDITS is empty");
    assert_all_known(&run_all(|number| sequences.get(number).cloned()));
}

#[test]
#[ignore = "soak edits"]
fn new_seeds_break_no_law_in_a_new_way() {
    let first_seed = number_in("MUSTER_SEED").unwrap_or_else(|| SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs());
    let minutes = number_in("MUSTER_EDITS_MINUTES").unwrap_or(10);
    figure("first_seed", first_seed);
    figure("minutes", minutes);

    let end = Instant::now() + Duration::from_mins(minutes);
    let outcomes = run_all(|number| (Instant::now() < end).then(|| generate::random(first_seed + number as u64)));
    assert!(!outcomes.is_empty(), "no sequence has run");

    let mut found = 0;
    for entry in KNOWN.iter().filter(|entry| entry.sequence.is_some()) {
        let count = outcomes.iter().filter(|outcome| entry.is_among(&outcome.violations)).count();
        crate::progress(&format!("{count:4} {}", entry.name));
        found += usize::from(count > 0);
    }
    let violations: Vec<_> = outcomes.iter().flat_map(|outcome| &outcome.violations).collect();
    for symptom in unseen_symptoms(&violations) {
        crate::progress(&format!("not seen: {symptom}"));
    }

    figure("sequences", outcomes.len());
    figure("sequences_with_violations", outcomes.iter().filter(|outcome| !outcome.violations.is_empty()).count());
    figure("known_failures_found", found);
    assert_all_known(&outcomes);
}
