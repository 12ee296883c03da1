//! Defines sequences of steps, and their text form, such as `hosts+controller: up bob=1; fail:command bob=0; back`.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::model;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Sequence {
    pub(crate) machines: Machines,
    /// Whether `muster serve` runs, and carries out the commands.
    pub(crate) controller: bool,
    /// The steps before the cluster is removed.
    pub(crate) steps: Vec<Step>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Machines {
    /// Sandbox nodes of the image `host`.
    Sandbox,
    /// Sandbox nodes of Debian, with systemd.
    Systemd,
    /// Existing hosts with sshd.
    Hosts,
    /// Existing hosts with systemd, nginx and a database, whose `sudo` needs a password.
    Used,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) action: Action,
    /// The edits of the file, for the action `Up`.
    pub(crate) edits: Vec<Edit>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    Up(Option<Fault>),
    /// Applies the file as it was before the last edit.
    Back,
    /// Returns to the same file with `muster rollback`.
    Rollback,
    /// Runs the script `PART.NAME` on the first node.
    Hand(String),
    Reboot,
    Backup,
    /// Loses the state, and restores the last backup, or a new one if there is none.
    Restore,
    /// Lets the cluster expire, which ends the sequence.
    Expire,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The file has a mistake that only a node finds.
    Mistake(Mistake),
    /// The run is killed after this number of events of nodes.
    Kill(usize),
    /// The second node is off.
    Off,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mistake {
    /// A `bootcmd` fails, before all other steps.
    Boot,
    /// A `runcmd` fails, after most other steps.
    Command,
    /// A health check fails, after all steps.
    Check,
    /// This part has its `broken` form, which real software fails with.
    Broken(&'static str),
}

/// Gives a setting one of its values, counted from 1. The value 0 removes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Edit {
    pub(crate) setting: String,
    pub(crate) value: usize,
}

impl Sequence {
    pub(crate) fn parse(text: &str) -> Self {
        let (head, steps) = text.trim().split_once(':').expect("a sequence begins like `sandbox:`");
        Self {
            machines: from_word(head.trim_end_matches("+controller")),
            controller: head.ends_with("+controller"),
            steps: steps.split(';').map(Step::parse).collect(),
        }
    }

    pub(crate) fn replay_command(&self) -> String {
        format!("MUSTER_EDITS='{self}' cargo xtask test --test edits -- fixed_seeds --nocapture")
    }
}

impl Machines {
    /// Whether they exist before and after the cluster.
    pub(crate) fn are_hosts(self) -> bool {
        matches!(self, Self::Hosts | Self::Used)
    }
}

impl Mistake {
    fn parse(word: &str) -> Self {
        let parts = model::FEATURES.values().flat_map(|feature| feature.parts.keys());
        let mut all = Self::of_parts(parts.map(String::as_str)).chain([Self::Boot, Self::Command, Self::Check]);
        all.find(|mistake| mistake.word() == word).unwrap_or_else(|| panic!("there is no step `fail:{word}`"))
    }

    /// One for each of these parts that has a broken form.
    pub(crate) fn of_parts(parts: impl Iterator<Item = &'static str>) -> impl Iterator<Item = Self> {
        parts.filter(|part| model::part_of(part).broken.is_some()).map(Self::Broken)
    }

    fn word(self) -> &'static str {
        match self {
            Self::Boot => "boot",
            Self::Command => "command",
            Self::Check => "check",
            Self::Broken(part) => part,
        }
    }
}

impl Step {
    pub(crate) fn up(edits: Vec<Edit>) -> Self {
        Self { action: Action::Up(None), edits }
    }

    fn parse(text: &str) -> Self {
        let mut words = text.split_whitespace();
        let word = words.next().expect("a step is not empty");
        let action = match word.split_once(':').unwrap_or((word, "")) {
            ("up", "") => Action::Up(None),
            ("fail", mistake) => Action::Up(Some(Fault::Mistake(Mistake::parse(mistake)))),
            ("kill", events) => Action::Up(Some(Fault::Kill(events.parse().expect("a number follows `kill:`")))),
            ("off", "") => Action::Up(Some(Fault::Off)),
            ("back", "") => Action::Back,
            ("rollback", "") => Action::Rollback,
            ("hand", script) => {
                model::script_of(script);
                Action::Hand(script.to_owned())
            }
            ("reboot", "") => Action::Reboot,
            ("backup", "") => Action::Backup,
            ("restore", "") => Action::Restore,
            ("expire", "") => Action::Expire,
            _ => panic!("there is no step `{word}`"),
        };
        let edits: Vec<Edit> = words.map(Edit::parse).collect();
        assert!(edits.is_empty() || matches!(action, Action::Up(_)), "the step `{word}` takes no edits");
        Self { action, edits }
    }
}

impl From<Action> for Step {
    fn from(action: Action) -> Self {
        Self { action, edits: Vec::new() }
    }
}

impl Edit {
    fn parse(word: &str) -> Self {
        let (setting, value) = word.split_once('=').unwrap_or_else(|| panic!("`{word}` is not SETTING=NUMBER"));
        let most = model::values_of(setting).len();
        let value = value.parse().ok().filter(|value| *value <= most);
        let value = value.unwrap_or_else(|| panic!("`{setting}` takes a number from 0 to {most}"));
        Self { setting: setting.to_owned(), value }
    }
}

fn from_word<T: serde::de::DeserializeOwned>(word: &str) -> T {
    serde_json::from_value(word.into()).unwrap_or_else(|error| panic!("{error}"))
}

impl fmt::Display for Machines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl fmt::Display for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let controller = if self.controller { "+controller" } else { "" };
        let steps: Vec<String> = self.steps.iter().map(Step::to_string).collect();
        write!(f, "{}{controller}: {}", self.machines, steps.join("; "))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.action)?;
        self.edits.iter().try_for_each(|edit| write!(f, " {}={}", edit.setting, edit.value))
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Up(None) => f.write_str("up"),
            Self::Up(Some(Fault::Mistake(mistake))) => write!(f, "fail:{}", mistake.word()),
            Self::Up(Some(Fault::Kill(events))) => write!(f, "kill:{events}"),
            Self::Up(Some(Fault::Off)) => f.write_str("off"),
            Self::Back => f.write_str("back"),
            Self::Rollback => f.write_str("rollback"),
            Self::Hand(script) => write!(f, "hand:{script}"),
            Self::Reboot => f.write_str("reboot"),
            Self::Backup => f.write_str("backup"),
            Self::Restore => f.write_str("restore"),
            Self::Expire => f.write_str("expire"),
        }
    }
}

#[test]
fn the_text_of_a_sequence_replays_it() {
    for seed in 0..200 {
        for sequence in [crate::generate::random(seed), crate::generate::random_on_used_hosts(seed)] {
            assert_eq!(Sequence::parse(&sequence.to_string()), sequence);
        }
    }
}
