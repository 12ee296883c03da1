//! Runs random sequences: those of fixed seeds in every test run, and those of new seeds in a soak.

use std::time::SystemTime;

use muster_testkit::figure;

use crate::generate;
use crate::known::{KNOWN, unseen_symptoms};
use crate::search::{assert_all_known, number_in, run_all};
use crate::sequence::{Machines, Sequence};

/// Their sequences are short, and have no kills, whose effect depends on timing. Choose again when features change.
const FIXED_SEEDS: [u64; 2] = [1001, 1003];
/// A part of the soak passes by this number, however long that takes on a busy machine.
const SEQUENCES_OF_PART: u64 = 25;
/// These take several times as long.
const SEQUENCES_ON_USED_HOSTS: u64 = 12;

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

/// A sequence on hosts takes several times as long as one on sandbox nodes.
#[test]
fn fixed_seeds_have_no_kills_and_only_the_first_uses_hosts() {
    let sequences = FIXED_SEEDS.map(generate::random);
    assert_eq!(sequences.each_ref().map(|sequence| sequence.machines), [Machines::Hosts, Machines::Sandbox]);
    assert!(sequences.iter().all(|sequence| !sequence.to_string().contains("kill:")));
}

macro_rules! parts {
    ($($name:ident: $number:literal)*) => {
        $(#[test]
        #[ignore = "soak edits"]
        fn $name() {
            try_new_seeds($number, SEQUENCES_OF_PART, generate::random);
        })*
    };
}

parts! { part_1: 1 part_2: 2 part_3: 3 part_4: 4 part_5: 5 part_6: 6 part_7: 7 part_8: 8 }

#[test]
#[ignore = "soak edits"]
fn used_hosts() {
    try_new_seeds(0, SEQUENCES_ON_USED_HOSTS, generate::random_on_used_hosts);
}

fn try_new_seeds(part: u64, count: u64, generate: fn(u64) -> Sequence) {
    // No two parts share a seed, whenever they start.
    let new_seed = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() * 1000 + part * SEQUENCES_OF_PART;
    let first_seed = number_in("MUSTER_SEED").unwrap_or(new_seed);
    figure("first_seed", first_seed);

    let sequences: Vec<Sequence> = (first_seed..first_seed + count).map(generate).collect();
    let outcomes = run_all(|number| sequences.get(number).cloned());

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
