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
const REPAIRED: &[&str] = &[
    "sandbox: up store=1 team=2; up store=0 team=0",
    "sandbox: up app=1; expire",
    "sandbox: up numbered.uid=1; up numbered.uid=2 job=1",
    "sandbox: up store=1 cleanup=1 bob=1; up cleanup=0 bob=0",
    "sandbox: up job=1 scratch=1 below-mount=1; hand:job.edit; reboot; fail:boot; back",
    "sandbox: up bob.plain_text_passwd=1; hand:bob.delete; up",
    "hosts: up edition=1 anna.primary_group=1 job.mode=1 line-a=1 line-b=1 renamed=1 scratch=1 undone-runcmd=1; \
     up anna=0 job.mode=0 line-a=0 renamed=2 scratch=0 undone-runcmd=0",
    "systemd: up edition=1 daemon=1; hand:daemon.disable; up; up daemon=0",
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
            sequences.push(generate::with_edition(generate::systematic(feature, *feature.machines.last().unwrap())));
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
