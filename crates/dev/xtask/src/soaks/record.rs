//! Holds the latest run of each part of a soak and its earlier failures, as stored in `docs/soaks/NAME.json`.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

use crate::workspace;

pub const FOLDER: &str = "docs/soaks";

/// The name under which the preparation is listed among the parts.
pub(super) const PREPARATION: &str = "installation and build";

/// How many unsuccessful attempts of one part are kept in full.
const ATTEMPTS_MAX: usize = 5;
/// How many parts that the soak no longer has keep their attempts.
const FORMER_PARTS_MAX: usize = 10;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Record {
    /// The latest attempt to install and build what the parts need, unless it has succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preparation: Option<Run>,
    /// All parts by name, with `None` for those that have not run.
    pub parts: BTreeMap<String, Option<Run>>,
    /// The failed and interrupted runs that later ones have replaced, keyed by part.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) earlier: BTreeMap<String, Attempts>,
}

/// The unsuccessful attempts of one part. The numbers include those that are no longer kept.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Attempts {
    pub(super) failed: usize,
    pub(super) interrupted: usize,
    /// The oldest comes first.
    pub(super) runs: Vec<Run>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Run {
    pub outcome: Outcome,
    /// The short id, with a `+` if there were uncommitted changes.
    pub commit: String,
    pub date: String,
    pub seconds: u64,
    /// Variables of the environment that may have narrowed the run, as `NAME` or `NAME=NUMBER`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub settings: Vec<String>,
    /// What the part has reported, as `NAME VALUE`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub figures: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Passed,
    Failed,
    /// A part has this outcome from its start until it ends, so that a killed run leaves it behind.
    Interrupted,
    /// The machine lacks something that the part needs.
    CouldNotRun,
}

impl Outcome {
    pub fn words(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Failed => "failed",
            Self::Interrupted => "interrupted",
            Self::CouldNotRun => "could not run",
        }
    }
}

impl Record {
    pub fn path(soak: &str) -> PathBuf {
        workspace::root().join(FOLDER).join(format!("{soak}.json"))
    }

    /// A soak that has never run has an empty record.
    pub fn read(soak: &str) -> Result<Self> {
        let path = Self::path(soak);
        match fs_err::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).with_context(|| format!("{} is invalid", path.display())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error.into()),
        }
    }

    /// Ends the preparation. `all` are the parts that the soak has now. The `selected` ones have to pass again, while
    /// a failure stays until its part starts.
    pub fn begin(&mut self, all: &[String], selected: &[String]) {
        self.preparation = None;
        self.retire_parts_except(all);
        for name in all {
            let run = self.parts.entry(name.clone()).or_default();
            run.take_if(|run| run.outcome == Outcome::Passed && selected.contains(name));
        }
    }

    /// Keeps the previous preparation if it was unsuccessful. Called before the next one is stored.
    pub fn archive_preparation(&mut self) {
        if let Some(run) = self.preparation.take() {
            self.archive(PREPARATION, run);
        }
    }

    /// Keeps the previous run of a part if it was unsuccessful. Called before the next one is stored.
    pub fn archive_part(&mut self, name: &str) {
        if let Some(run) = self.parts.get_mut(name).and_then(Option::take) {
            self.archive(name, run);
        }
    }

    pub fn has_passed(&self) -> bool {
        self.preparation.is_none() && !self.parts.is_empty() && self.parts.keys().all(|name| self.part_has_passed(name))
    }

    /// A run that a variable may have narrowed does not count.
    pub fn part_has_passed(&self, name: &str) -> bool {
        matches!(self.parts.get(name), Some(Some(Run { outcome: Outcome::Passed, settings, .. })) if settings.is_empty())
    }

    /// The result of the whole soak, for people.
    pub fn summary(&self) -> &'static str {
        let has = |outcome| self.runs().any(|run| run.outcome == outcome);
        if self.has_passed() {
            "passed"
        } else if has(Outcome::Failed) {
            "failed"
        } else if has(Outcome::Interrupted) {
            "interrupted"
        } else if has(Outcome::Passed) {
            "incomplete"
        } else {
            "not run"
        }
    }

    pub(super) fn runs(&self) -> impl Iterator<Item = &Run> {
        self.preparation.iter().chain(self.parts.values().flatten())
    }

    fn archive(&mut self, name: &str, run: Run) {
        if matches!(run.outcome, Outcome::Passed | Outcome::CouldNotRun) {
            return;
        }
        let attempts = self.earlier.entry(name.to_owned()).or_default();
        if run.outcome == Outcome::Failed {
            attempts.failed += 1;
        } else {
            attempts.interrupted += 1;
        }

        attempts.runs.push(run);
        if attempts.runs.len() > ATTEMPTS_MAX {
            // An interruption says less than a failure, and must not displace one.
            let interrupted = attempts.runs.iter().position(|run| run.outcome == Outcome::Interrupted);
            attempts.runs.remove(interrupted.unwrap_or(0));
        }
    }

    /// Renaming a test must not hide its failures, so the former parts with the latest attempts keep them.
    fn retire_parts_except(&mut self, current: &[String]) {
        let is_former = |name: &&String| !current.contains(name) && *name != PREPARATION;
        let removed: Vec<String> = self.parts.keys().filter(is_former).cloned().collect();
        for name in removed {
            self.archive_part(&name);
            self.parts.remove(&name);
        }

        let mut former: Vec<String> = self.earlier.keys().filter(is_former).cloned().collect();
        former.sort_by_key(|name| self.earlier[name].runs.last().map(|run| &run.date));
        for name in former.iter().rev().skip(FORMER_PARTS_MAX) {
            self.earlier.remove(name);
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::Outcome::{CouldNotRun, Failed, Interrupted, Passed};
    use super::*;

    fn run(outcome: Outcome) -> Run {
        Run {
            outcome,
            commit: "abc".to_owned(),
            date: "2026-01-31".to_owned(),
            seconds: 7,
            settings: Vec::new(),
            figures: Vec::new(),
        }
    }

    /// The parts are called `a`, `b` and so on.
    pub(in crate::soaks) fn record(outcomes: &[Option<Outcome>]) -> Record {
        let parts = ('a'..).zip(outcomes).map(|(name, outcome)| (name.to_string(), outcome.map(run)));
        Record { parts: parts.collect(), ..Record::default() }
    }

    /// A record whose only part, `a`, has had these outcomes one after the other.
    pub(in crate::soaks) fn repeated(outcomes: &[Outcome]) -> Record {
        let mut record = Record::default();
        for (seconds, &outcome) in (0..).zip(outcomes) {
            record.archive_part("a");
            record.parts.insert("a".to_owned(), Some(Run { seconds, ..run(outcome) }));
        }
        record
    }

    #[test]
    fn all_unsuccessful_attempts_are_counted_and_the_latest_failures_are_kept() {
        let record = repeated(&[&[Failed; 7][..], &[Interrupted, CouldNotRun, Passed, Passed]].concat());
        assert!(record.has_passed());

        let attempts = &record.earlier["a"];
        assert_eq!([attempts.failed, attempts.interrupted], [7, 1]);
        assert_eq!(attempts.runs.iter().map(|run| run.seconds).collect::<Vec<_>>(), [2, 3, 4, 5, 6]);
    }

    #[test]
    fn failures_of_the_preparation_and_of_the_latest_former_parts_are_kept() {
        let mut record = Record { preparation: Some(run(Failed)), ..record(&[Some(Failed); FORMER_PARTS_MAX]) };
        record.parts.insert("oldest".to_owned(), Some(Run { date: "2025-12-31".to_owned(), ..run(Failed) }));
        record.archive_preparation();
        record.begin(&["renamed".to_owned()], &[]);

        assert_eq!(record.earlier.len(), FORMER_PARTS_MAX + 1);
        assert!(record.earlier.contains_key(PREPARATION) && !record.earlier.contains_key("oldest"));
    }

    #[test]
    fn a_soak_has_passed_only_if_all_parts_have() {
        assert_eq!(record(&[]).summary(), "not run");
        for (second, summary) in [
            (Some(Passed), "passed"),
            (Some(Failed), "failed"),
            (Some(Interrupted), "interrupted"),
            (Some(CouldNotRun), "incomplete"),
            (None, "incomplete"),
        ] {
            assert_eq!(record(&[Some(Passed), second]).summary(), summary);
        }

        let mut narrowed = record(&[]);
        narrowed.parts.insert("a".to_owned(), Some(Run { settings: vec!["MUSTER_SEED=7".to_owned()], ..run(Passed) }));
        assert_eq!(narrowed.summary(), "incomplete");

        let broken_build = Record { preparation: Some(run(Failed)), ..record(&[Some(Passed)]) };
        assert_eq!(broken_build.summary(), "failed");
    }

    #[test]
    fn a_new_run_keeps_failures_and_the_results_of_other_parts() {
        let mut record = record(&[Some(Passed), Some(Passed), Some(Failed), Some(Passed)]);
        let all = ["a", "b", "c", "new"].map(str::to_owned);
        record.begin(&all, &all[1..3]);

        let outcomes: Vec<_> = record.parts.values().map(|run| Some(run.as_ref()?.outcome)).collect();
        assert_eq!(outcomes, [Some(Passed), None, Some(Failed), None]);
    }
}
