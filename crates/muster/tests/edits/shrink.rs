//! Shortens a sequence as far as it still fails.

use std::collections::BTreeSet;

use crate::model::{FEATURES, part_name};
use crate::sequence::{Action, Sequence};

/// Tries large cuts first, since each attempt builds clusters. The first step stays: it creates the cluster.
pub(crate) fn shrink(sequence: &Sequence, mut fails: impl FnMut(&Sequence) -> bool) -> Sequence {
    let mut best = sequence.clone();
    let mut attempt = |best: &mut Sequence, cut: &dyn Fn(&mut Sequence)| {
        let mut shorter = best.clone();
        cut(&mut shorter);
        if shorter != *best && fails(&shorter) {
            *best = shorter;
        }
    };

    for feature in FEATURES.values() {
        attempt(&mut best, &|sequence| remove_parts(sequence, |part| feature.parts.contains_key(part)));
    }
    for step in (1..best.steps.len()).rev() {
        attempt(&mut best, &|sequence| drop(sequence.steps.remove(step)));
    }
    attempt(&mut best, &|sequence| sequence.controller = false);

    let edits = best.steps.iter().flat_map(|step| &step.edits);
    let parts: BTreeSet<String> = edits.map(|edit| part_name(&edit.setting).to_owned()).collect();
    for name in parts {
        attempt(&mut best, &|sequence| remove_parts(sequence, |part| part == name));
    }

    for step in (0..best.steps.len()).rev() {
        if matches!(best.steps[step].action, Action::Up(_)) {
            attempt(&mut best, &|sequence| sequence.steps[step].action = Action::Up(None));
        }
        for edit in (0..best.steps[step].edits.len()).rev() {
            attempt(&mut best, &|sequence| drop(sequence.steps[step].edits.remove(edit)));
        }
    }
    best
}

fn remove_parts(sequence: &mut Sequence, is_chosen: impl Fn(&str) -> bool) {
    for step in &mut sequence.steps {
        step.edits.retain(|edit| !is_chosen(part_name(&edit.setting)));
    }
}

#[test]
fn only_the_cause_of_a_failure_remains() {
    let long = "hosts+controller: up bob=1 job.mode=1 job.owner=2; reboot; kill:3 bob=0 job.mode=0; back; expire";
    let fails =
        |sequence: &Sequence| ["job.mode=1", "job.mode=0"].iter().all(|edit| sequence.to_string().contains(edit));
    assert_eq!(shrink(&Sequence::parse(long), fails).to_string(), "hosts: up job.mode=1; up job.mode=0");
}
