//! Holds the latest run of each part of a soak and its unexplained failures, as stored in `docs/soaks/NAME.json`.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

use crate::workspace;

pub const FOLDER: &str = "docs/soaks";

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Record {
    /// The latest attempt to install and build what the parts need, unless it has succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preparation: Option<Run>,
    /// All parts by name, with `None` for those that have not run.
    pub parts: BTreeMap<String, Option<Run>>,
    /// The failed runs that later ones have replaced, keyed by part. They stay until somebody has found their cause.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    unexplained: BTreeMap<String, Vec<Run>>,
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

        // Renaming a test must not hide its failure.
        let former: Vec<String> = self.parts.keys().filter(|name| !all.contains(name)).cloned().collect();
        for name in former {
            self.keep_failure(&name);
            self.parts.remove(&name);
        }

        for name in all {
            let run = self.parts.entry(name.clone()).or_default();
            run.take_if(|run| run.outcome == Outcome::Passed && selected.contains(name));
        }
    }

    /// Takes the latest run of a part away, and keeps it if it has failed. Called before the next one is stored.
    pub fn keep_failure(&mut self, name: &str) {
        let run = self.parts.get_mut(name).and_then(Option::take);
        if let Some(run) = run.filter(|run| run.outcome == Outcome::Failed) {
            self.unexplained.entry(name.to_owned()).or_default().push(run);
        }
    }

    /// Forgets the replaced failures on `commit` of the parts that are selected, and returns their number.
    pub fn explain(&mut self, commit: &str, is_selected: impl Fn(&str) -> bool) -> usize {
        let before = self.unexplained().count();
        self.unexplained.retain(|name, runs| {
            runs.retain(|run| !(run.commit == commit && is_selected(name)));
            !runs.is_empty()
        });
        before - self.unexplained().count()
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

    /// The replaced failures, each with the name of its part.
    pub(super) fn unexplained(&self) -> impl Iterator<Item = (&str, &Run)> {
        self.unexplained.iter().flat_map(|(name, runs)| runs.iter().map(move |run| (name.as_str(), run)))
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
            record.keep_failure("a");
            record.parts.insert("a".to_owned(), Some(Run { seconds, ..run(outcome) }));
        }
        record
    }

    #[test]
    fn of_the_earlier_runs_only_the_failures_stay() {
        let record = repeated(&[Failed, Passed, Interrupted, CouldNotRun, Failed, Passed]);
        assert!(record.has_passed());
        assert_eq!(record.unexplained().map(|(_, run)| run.seconds).collect::<Vec<_>>(), [0, 4]);
    }

    #[test]
    fn a_failure_outlasts_its_part_until_it_is_explained() {
        let mut record = record(&[Some(Failed), Some(Failed), Some(Passed)]);
        record.begin(&["renamed".to_owned()], &[]);
        assert_eq!(record.explain("other", |_| true), 0);
        assert_eq!(record.explain("abc", |name| name == "a"), 1);
        assert_eq!(record.unexplained().map(|(name, _)| name).collect::<Vec<_>>(), ["b"]);
    }

    #[test]
    fn an_explanation_does_not_change_the_latest_result() {
        let mut record = repeated(&[Failed, Failed]);
        assert_eq!(record.explain("abc", |_| true), 1);
        assert_eq!(record.summary(), "failed");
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
