//! Runs the sequences that need no seed: those of known failures, and those that use every value of every setting.

use crate::generate;
use crate::known::{Entry, KNOWN};
use crate::model::FEATURES;
use crate::search::{assert_all_known, run_all};
use crate::sequence::Sequence;

#[test]
fn quick_known_failures_still_fail() {
    assert_still_failing(|entry| !entry.slow);
}

/// Sequences of failures that have been repaired.
const REPAIRED: [&str; 3] = [
    "sandbox: up numbered.uid=1; up numbered.uid=2 job=1",
    "sandbox: up store=1; up store=0",
    "sandbox: up app=1; expire",
];

#[test]
fn repaired_failures_do_not_return() {
    assert_all_known(&run_all(|number| REPAIRED.get(number).copied().map(Sequence::parse)));
}

#[test]
#[ignore = "soak recipe-edits"]
fn slow_known_failures_still_fail() {
    assert_still_failing(|entry| entry.slow);
}

#[test]
#[ignore = "soak recipe-edits"]
fn every_setting_is_set_changed_and_removed() {
    let chosen = std::env::var("MUSTER_EDITS_FEATURES").ok();
    let mut sequences = Vec::new();
    for (name, feature) in FEATURES.iter() {
        if chosen.as_ref().is_none_or(|names| names.split(',').any(|chosen| chosen == name)) {
            sequences.extend(feature.machines.iter().map(|machines| generate::systematic(feature, *machines)));
        }
    }
    assert!(!sequences.is_empty(), "MUSTER_EDITS_FEATURES names no feature");
    muster_testkit::figure("sequences", sequences.len());
    assert_all_known(&run_all(|number| sequences.get(number).cloned()));
}

/// Entries may share a sequence, which then runs once.
fn assert_still_failing(is_chosen: fn(&Entry) -> bool) {
    let entries: Vec<&Entry> = KNOWN.iter().filter(|entry| entry.sequence.is_some() && is_chosen(entry)).collect();
    let sequence_of = |entry: &Entry| Sequence::parse(entry.sequence.as_ref().unwrap());
    let mut sequences: Vec<Sequence> = entries.iter().map(|entry| sequence_of(entry)).collect();
    sequences.sort_by_key(Sequence::to_string);
    sequences.dedup();

    let outcomes = run_all(|number| sequences.get(number).cloned());
    assert_all_known(&outcomes);

    let fails = |entry: &Entry| {
        outcomes.iter().any(|outcome| outcome.sequence == sequence_of(entry) && entry.is_among(&outcome.violations))
    };
    let repaired: Vec<&String> = entries.iter().filter(|entry| !fails(entry)).map(|entry| &entry.name).collect();
    assert!(repaired.is_empty(), "these no longer fail; remove them from known-failures.toml: {repaired:?}");
}
