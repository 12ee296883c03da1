//! Compares the outcomes and the kinds of events of operations with those that the released program had.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::release;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/compatibility/api/recorded.toml");
const TITLE: &str = "# What the released program has answered to `operations.rs`. Recorded by that test; do not edit.";

/// Whether these occur depends on the speed and the settings of the machine.
const VARYING_KINDS: [&str; 3] = ["progress", "run checked", "run health"];
const MESSAGE_KINDS: [&str; 3] = ["notice", "warning", "hint"];

#[derive(Serialize, Deserialize)]
struct Record {
    commit: String,
    steps: BTreeMap<String, Observed>,
}

/// What a program can rely on in an operation.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Observed {
    /// Its state, exit code and error code, and the kinds of its questions.
    pub(super) outcome: String,
    /// The fields of its result.
    pub(super) result: BTreeSet<String>,
    /// The kinds of its events; `run` is followed by the type of the cluster's event.
    kinds: BTreeSet<String>,
    /// The kinds of messages, keyed by their first lines without the words that differ between runs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    messages: BTreeMap<String, String>,
}

impl Observed {
    pub(super) fn add(&mut self, event: &Value) {
        let parts = [&event["kind"], &event["run"]["type"], &event["stream"]];
        let kind = parts.into_iter().filter_map(Value::as_str).collect::<Vec<_>>().join(" ");

        if MESSAGE_KINDS.contains(&kind.as_str()) {
            let line = event["text"].as_str().unwrap().lines().next().unwrap_or_default();
            let varies = |word: &str| word.contains(|letter: char| letter.is_ascii_digit() || "/@".contains(letter));
            let words: Vec<&str> = line.split(' ').map(|word| if varies(word) { "…" } else { word }).collect();
            self.messages.insert(words.join(" "), kind.clone());
        }
        if !VARYING_KINDS.contains(&kind.as_str()) {
            self.kinds.insert(kind);
        }
    }

    /// Further events and reworded messages are compatible.
    fn breaks(&self, released: &Self) -> Vec<String> {
        let mut breaks = Vec::new();
        if self.outcome != released.outcome {
            breaks.push(format!("the outcome was `{}`, and is `{}`", released.outcome, self.outcome));
        }
        for field in released.result.difference(&self.result) {
            breaks.push(format!("the result lacks `{field}`"));
        }
        for kind in released.kinds.difference(&self.kinds) {
            breaks.push(format!("no event has the kind `{kind}` any more"));
        }
        for (text, before) in &released.messages {
            if let Some(today) = self.messages.get(text).filter(|today| *today != before) {
                breaks.push(format!("`{text}` was a {before}, and is a {today}"));
            }
        }
        breaks
    }
}

/// `version` is that of the program which has run the steps.
pub(super) fn write(steps: &BTreeMap<String, Observed>, version: &str) {
    let manifest: toml::Table = toml::from_str(&release::read("Cargo.toml")).unwrap();
    let released = manifest["workspace"]["package"]["version"].as_str().unwrap();
    assert_eq!(version, released, "only the released program may be recorded: name it in MUSTER_TEST_PROGRAM");

    let record = Record { commit: release::COMMIT.to_owned(), steps: steps.clone() };
    fs_err::write(FILE, format!("{TITLE}\n{}", toml::to_string(&record).unwrap())).unwrap();
}

pub(super) fn assert_compatible(steps: &BTreeMap<String, Observed>) {
    let record: Record = toml::from_str(&fs_err::read_to_string(FILE).unwrap()).unwrap();
    let is_current = record.commit == release::COMMIT && record.steps.keys().eq(steps.keys());
    assert!(is_current, "the release or the steps have changed: record them again, as CONTRIBUTING.md says");

    let mut breaks = Vec::new();
    for (step, released) in &record.steps {
        breaks.extend(steps[step].breaks(released).iter().map(|found| format!("{step}: {found}")));
    }
    assert!(breaks.is_empty(), "operations differ from those of the release:\n{}", breaks.join("\n"));
}

mod tests {
    use super::Observed;

    fn observed(events: &[(&str, &str)]) -> Observed {
        let mut observed = Observed::default();
        for (kind, text) in events {
            observed.add(&serde_json::json!({ "kind": kind, "text": text }));
        }
        observed
    }

    #[test]
    fn a_message_keeps_its_kind_even_if_others_still_have_that() {
        let released = observed(&[("notice", "planning"), ("notice", "3 nodes are off")]);
        let today = observed(&[("notice", "planning"), ("warning", "4 nodes are off")]);
        assert_eq!(today.breaks(&released), ["`… nodes are off` was a notice, and is a warning"]);
    }

    #[test]
    fn a_message_may_be_reworded_or_added_as_long_as_no_kind_is_lost() {
        let released = observed(&[("notice", "it is off")]);
        assert!(observed(&[("notice", "it has stopped"), ("hint", "start it")]).breaks(&released).is_empty());

        let today = observed(&[("warning", "it has stopped")]);
        assert_eq!(today.breaks(&released), ["no event has the kind `notice` any more"]);
    }
}
