//! Reads the list of known failures, and finds the entry that describes a violation.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::LazyLock;

use regex::Regex;
use serde::Deserialize;

use crate::laws::Violation;

pub(crate) static KNOWN: LazyLock<Vec<Entry>> = LazyLock::new(|| {
    let files = ["known-failures.toml", "known-recipe-failures.toml"];
    files.into_iter().flat_map(|file| crate::read_toml::<List>(file).failure).collect()
});

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct List {
    #[serde(default)]
    failure: Vec<Entry>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Entry {
    pub(crate) name: String,
    /// A sequence that shows it.
    pub(crate) sequence: Option<String>,
    /// The built-in recipe whose scenarios show it, if no sequence does.
    pub(crate) recipe: Option<String>,
    /// Whether only a soak runs its sequence.
    #[serde(default)]
    pub(crate) slow: bool,
    symptoms: Vec<Symptom>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Symptom {
    /// A pattern for the summary of a violation.
    is: String,
    /// Patterns, separated by spaces, that must each match one of its circumstances. `$1` is a group of `is`.
    #[serde(default)]
    when: String,
    /// A pattern for a part of its details.
    #[serde(default)]
    says: String,
}

/// The first entry that describes the violation.
pub(crate) fn entry_for(violation: &Violation) -> Option<&'static Entry> {
    KNOWN.iter().find(|entry| entry.symptoms.iter().any(|symptom| symptom.matches(violation)))
}

/// The symptoms that match none of the violations. They may have been repaired while the rest of their entry was not.
pub(crate) fn unseen_symptoms(violations: &[&Violation]) -> Vec<String> {
    let symptoms = KNOWN.iter().filter(|entry| entry.sequence.is_some()).flat_map(|entry| &entry.symptoms);
    let unseen = symptoms.filter(|symptom| !violations.iter().any(|violation| symptom.matches(violation)));
    unseen.map(|symptom| format!("{} (when {})", symptom.is, symptom.when)).collect()
}

impl Entry {
    pub(crate) fn is_among(&self, violations: &[Violation]) -> bool {
        violations.iter().filter_map(entry_for).any(|entry| entry.name == self.name)
    }
}

impl Symptom {
    fn matches(&self, violation: &Violation) -> bool {
        let Some(groups) = compiled(&self.is).captures(&violation.summary) else { return false };
        let mut conditions = String::new();
        groups.expand(&self.when, &mut conditions);

        let holds = |condition: Regex| violation.circumstances.iter().any(|word| condition.is_match(word));
        conditions.split_whitespace().map(compiled).all(holds)
            && compiled(&format!("(?s).*(?:{}).*", self.says)).is_match(&violation.details)
    }
}

/// Compiling takes far longer than matching.
fn compiled(pattern: &str) -> Regex {
    thread_local!(static COMPILED: RefCell<HashMap<String, Regex>> = RefCell::default());
    COMPILED.with_borrow_mut(|all| all.entry(pattern.to_owned()).or_insert_with(|| crate::anchored(pattern)).clone())
}

#[test]
fn a_symptom_is_known_only_in_its_circumstances() {
    let symptom: Symptom =
        toml::from_str("is = 'history: shell of user (.*)'\nwhen = 'hosts removed:$1.shell'").unwrap();
    let is_known = |circumstances: &str| {
        symptom.matches(&Violation {
            summary: "history: shell of user anna".to_owned(),
            details: String::new(),
            steps: 2,
            circumstances: circumstances.split(' ').map(str::to_owned).collect(),
        })
    };
    assert!(is_known("hosts controller removed:anna.shell"));
    assert!(!is_known("hosts changed:anna.shell"));
    assert!(!is_known("hosts removed:bob.shell"));
    assert!(!is_known("sandbox removed:anna.shell"));
}

#[test]
fn every_entry_has_a_test_that_notices_its_repair() {
    for entry in KNOWN.iter() {
        assert!(entry.sequence.is_some() != entry.recipe.is_some(), "`{}` needs a sequence or a recipe", entry.name);
        assert_eq!(KNOWN.iter().filter(|other| other.name == entry.name).count(), 1, "{}", entry.name);
        entry.sequence.as_deref().map(crate::sequence::Sequence::parse);
    }
}
