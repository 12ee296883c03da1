//! Reads the output of checks and validators, and turns it into entries of a plan. Pure.

use std::fmt;

use muster_plan::{ResourceChange, ResourceVerb, Risk};
use muster_types::{NodeName, OneLine, ResourceKind};

/// `examine.sh` passes on one more line than this.
const ANSWERS_MAX: usize = 100;
const TEXT_CHARACTERS_MAX: usize = 400;
const NOT_FOUND: &str = "127";
/// The exit codes of `timeout`.
const TIMED_OUT: [&str; 2] = ["124", "137"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Subject {
    /// The check of the recipe with this name.
    Check(String),
    /// The check of the installed version of this recipe, which is asked about a rollback.
    WayBack(String),
    Validator {
        path: String,
        is_private: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// A check refuses the change.
    Refused,
    Risk(Risk),
    Irreversible,
    /// The plan shows it, and nothing else follows from it.
    Warning,
    /// A validator refuses its file.
    Invalid,
    /// The program of a validator is missing. `has_file`: the node has a file at that path.
    NoProgram {
        has_file: bool,
    },
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) subject: Subject,
    pub(crate) verdict: Verdict,
    pub(crate) text: String,
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Check(recipe) | Self::WayBack(recipe) => write!(f, "of {recipe}"),
            Self::Validator { path, .. } => f.write_str(path),
        }
    }
}

impl Subject {
    /// The findings of the command with this number, in the redacted output of `examine.sh`. None means that it has
    /// passed.
    pub(super) fn findings(&self, number: usize, output: &str) -> Vec<Finding> {
        let lines = |word: &str| -> Vec<&str> {
            let start = format!("{number} {word} ");
            output.lines().filter_map(|line| line.strip_prefix(&start)).collect()
        };
        let printed = lines("out");
        let errors = lines("err").join("; ");
        let Some(code) = lines("exit").pop() else {
            return vec![self.unknown(if errors.is_empty() { "its answer is incomplete" } else { &errors })];
        };
        let failure = |said: &str| format!("exit code {code}: {said}").trim_end_matches([':', ' ']).to_owned();
        let timeout = TIMED_OUT.contains(&code).then(|| self.unknown("it did not end in time"));

        let Self::Validator { is_private, .. } = self else {
            let mut findings: Vec<Finding> = printed.iter().map(|line| self.answer(line)).collect();
            if printed.len() > ANSWERS_MAX {
                findings.push(self.unknown(&format!("it has printed more than {ANSWERS_MAX} lines")));
            }
            if code != "0" && findings.iter().all(|finding| finding.verdict != Verdict::Refused) {
                findings.push(timeout.unwrap_or_else(|| self.unknown(&failure(&errors))));
            }
            return findings;
        };

        let said = if *is_private {
            "its output is not shown, since the file is private"
        } else if errors.is_empty() {
            printed.last().copied().unwrap_or_default()
        } else {
            &errors
        };
        match code {
            "0" => Vec::new(),
            NOT_FOUND => vec![self.finding(Verdict::NoProgram { has_file: !lines("exists").is_empty() }, said)],
            _ => vec![timeout.unwrap_or_else(|| self.finding(Verdict::Invalid, &failure(said)))],
        }
    }

    pub(crate) fn unknown(&self, cause: &str) -> Finding {
        self.finding(Verdict::Unknown, cause)
    }

    pub(crate) fn answer(&self, line: &str) -> Finding {
        let (word, text) = line.split_once(':').unwrap_or_default();
        let verdict = match word {
            "refuse" => Verdict::Refused,
            "interrupts_work" => Verdict::Risk(Risk::INTERRUPTS_WORK),
            "loses_data" => Verdict::Risk(Risk::LOSES_DATA),
            "opens_access" => Verdict::Risk(Risk::OPENS_ACCESS),
            "irreversible" => Verdict::Irreversible,
            "warning" => Verdict::Warning,
            // Such a line may be the content of a private file.
            _ => return self.unknown("it has printed a line that is not an answer"),
        };
        self.finding(verdict, text.trim())
    }

    fn finding(&self, verdict: Verdict, text: &str) -> Finding {
        let text = OneLine(text).to_string().chars().take(TEXT_CHARACTERS_MAX).collect();
        Finding { subject: self.clone(), verdict, text }
    }
}

impl Finding {
    /// Whether it may end once other steps of the configuration have run.
    pub(crate) fn is_about_file(&self) -> bool {
        matches!(self.verdict, Verdict::Invalid | Verdict::NoProgram { .. })
    }

    pub(crate) fn is_of_validator(&self) -> bool {
        matches!(self.subject, Subject::Validator { .. })
    }

    pub(crate) fn is_about_way_back(&self) -> bool {
        matches!(self.subject, Subject::WayBack(_))
    }

    pub(crate) fn entry(&self, node: &NodeName) -> ResourceChange {
        let Self { subject, verdict, text } = self;
        let reason = match (verdict, subject) {
            (Verdict::Risk(_) | Verdict::Irreversible | Verdict::Warning, _) => text.clone(),
            (Verdict::Refused, Subject::WayBack(_)) => format!("its check refuses the way back: {text}"),
            (Verdict::Unknown, Subject::WayBack(_)) => format!("the risk of the way back is unknown: {text}"),
            (Verdict::Refused, _) => format!("its check refuses: {text}"),
            (Verdict::Invalid, _) => format!("its validator refuses it with {text}"),
            (Verdict::NoProgram { .. }, _) => format!("the program of its validator is missing: {text}"),
            (Verdict::Unknown, Subject::Check(_)) => format!("the result of its check is unknown: {text}"),
            (Verdict::Unknown, Subject::Validator { .. }) => format!("the result of its validator is unknown: {text}"),
        };

        let entry = ResourceChange::new(ResourceVerb::Update, ResourceKind::Configuration, subject.to_string(), reason);
        let quotes_errors = !matches!(verdict, Verdict::Risk(_) | Verdict::Irreversible);
        let entry = ResourceChange { quotes_errors, ..entry.on(node) };
        match verdict {
            // No edit can correct the installed check, so the administrator may overrule it for each node.
            Verdict::Refused | Verdict::Unknown if self.is_about_way_back() => entry.destroying_data_of(node),
            Verdict::Warning => entry,
            Verdict::Risk(risk) => entry.with_risk(*risk),
            Verdict::Irreversible => ResourceChange { irreversible: true, ..entry },
            Verdict::Unknown => entry.with_risk(Risk::LOSES_DATA.and(Risk::INTERRUPTS_WORK)),
            Verdict::Refused | Verdict::Invalid | Verdict::NoProgram { .. } => {
                ResourceChange { is_refused: true, ..entry }
            }
        }
    }

    /// Whether the approved plan has named it. The cause of an unknown result may differ; the text of a risk may not.
    pub(crate) fn is_approved(&self, node: &NodeName, planned: &[ResourceChange]) -> bool {
        let own = self.entry(node);
        let is_same = |other: &ResourceChange| {
            other.node == own.node
                && other.name == own.name
                && other.risk == own.risk
                && other.irreversible == own.irreversible
                && (other.reason == own.reason || self.verdict == Verdict::Unknown)
        };
        !own.is_refused && planned.iter().any(|other| !other.is_refused && is_same(other))
    }
}
