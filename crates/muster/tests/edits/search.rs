//! Runs many sequences side by side, compares their violations with the known failures, and shrinks new ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::laws::Violation;
use crate::sequence::Sequence;
use crate::{known, progress, shrink, trial};

/// Sequences spend most of their time waiting.
const THREADS: usize = 4;
/// The time for shrinking, unless `MUSTER_EDITS_SHRINK_MINUTES` gives another.
const SHRINK_MINUTES: u64 = 5;

pub(crate) struct Outcome {
    pub(crate) sequence: Sequence,
    pub(crate) violations: Vec<Violation>,
}

impl Outcome {
    fn unknown(&self) -> impl Iterator<Item = &Violation> {
        self.violations.iter().filter(|violation| known::entry_for(violation).is_none())
    }

    pub(crate) fn known(&self) -> BTreeSet<&'static str> {
        self.violations.iter().filter_map(known::entry_for).map(|entry| entry.name.as_str()).collect()
    }
}

/// Runs the sequences that `next` returns for 0, 1, 2 and so on, until it returns none.
pub(crate) fn run_all(next: impl Fn(usize) -> Option<Sequence> + Sync) -> Vec<Outcome> {
    muster_testkit::require_networks();
    in_parallel(|number| {
        let sequence = next(number)?;
        let start = Instant::now();
        let outcome = Outcome { violations: trial::run(&sequence), sequence };

        let mut lines = vec![format!("{:.0?} {} (number {number})", start.elapsed(), outcome.sequence)];
        lines.extend(outcome.known().iter().map(|name| format!("  known: {name}")));
        let unknown: Vec<&Violation> = outcome.unknown().collect();
        for of_one_step in unknown.chunk_by(|one, other| one.steps == other.steps) {
            lines.push(format!("  circumstances: {:?}", of_one_step[0].circumstances));
            lines.extend(of_one_step.iter().map(|violation| format!("  new: {violation}")));
        }
        progress(&lines.join("\n"));
        Some(outcome)
    })
}

/// Fails with a short sequence for each new kind of violation.
pub(crate) fn assert_all_known(outcomes: &[Outcome]) {
    let mut by_summary = BTreeMap::new();
    for outcome in outcomes {
        if let Some(first) = outcome.unknown().next() {
            by_summary.entry(&first.summary).or_insert(outcome);
        }
    }
    let failed: Vec<&Outcome> = by_summary.into_values().collect();

    let deadline =
        Instant::now() + Duration::from_mins(number_in("MUSTER_EDITS_SHRINK_MINUTES").unwrap_or(SHRINK_MINUTES));
    let reports = in_parallel(|number| Some(shrunk_report(failed.get(number)?, deadline)));
    assert!(reports.is_empty(), "these violations are not in known-failures.toml:\n\n{}", reports.join("\n\n"));
}

/// The number in an environment variable, if that is set.
pub(crate) fn number_in(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is `{text}`, and must be a number")))
}

fn shrunk_report(outcome: &Outcome, deadline: Instant) -> String {
    let mut violation = outcome.unknown().next().unwrap().clone();
    let mut until_violation = outcome.sequence.clone();
    until_violation.steps.truncate(violation.steps);

    let shortest = shrink::shrink(&until_violation, |shorter| {
        if Instant::now() >= deadline {
            return false;
        }
        let outcome = Outcome { violations: trial::run(shorter), sequence: shorter.clone() };
        let Some(same) = outcome.unknown().find(|other| other.summary == violation.summary) else { return false };
        violation = same.clone();
        true
    });
    format!("{violation}\n  circumstances: {:?}\n  replay: {}", violation.circumstances, shortest.replay_command())
}

fn in_parallel<T: Send>(work: impl Fn(usize) -> Option<T> + Sync) -> Vec<T> {
    let counter = AtomicUsize::new(0);
    let take_turns = || std::iter::from_fn(|| work(counter.fetch_add(1, Ordering::Relaxed))).collect::<Vec<T>>();
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..THREADS).map(|_| scope.spawn(take_turns)).collect();
        let results = threads.into_iter().map(std::thread::ScopedJoinHandle::join);
        results.flat_map(|result| result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}
