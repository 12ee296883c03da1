//! Declares single lines and keys of a file that belongs to somebody else.

use std::collections::{BTreeMap, BTreeSet};

use muster_doc::Tree;
use muster_types::Redacted;

use super::line_groups::unknown_group;
use super::line_rule::{LineRule, Wanted};
use crate::Source;
use crate::access::Entry;
use crate::effect::{Item, Items};
use crate::fields::{Fields, present};
use crate::fingerprint::Fingerprint;
use crate::kinds::earlier::Earlier;
use crate::kinds::{Declared, Execution, Listed, Output, Position, Purpose, Watcher};
use crate::read::list::ListEntry;
use crate::step::{Class, Step, StepHash};

const RULE_KEYS: [&str; 10] =
    ["line", "match", "groups", "key", "value", "separator", "section", "before", "after", "absent"];
/// What follows such a line of sshd applies only to some connections.
const SSHD_CONDITION: &str = r"(?i-u)^\s*Match\s";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lines {
    pub path: String,
    pub rules: Vec<LineRule>,
    /// Shell commands that must accept the new file.
    pub validators: Vec<Redacted<String>>,
    /// Whether a step of its own first creates the file, if that is missing.
    pub(crate) is_created: bool,
}

impl Lines {
    /// Adds what another entry says about the same file.
    pub(crate) fn join(&mut self, other: Self) {
        self.rules.extend(other.rules);
        self.is_created |= other.is_created;
        for validator in other.validators {
            if self.validators.last() != Some(&validator) {
                self.validators.push(validator);
            }
        }
    }

    /// Of two joined rules for the same line, the later one counts.
    pub(crate) fn drop_replaced_rules(&mut self) {
        let mut ids = BTreeSet::new();
        self.rules.reverse();
        self.rules.retain(|rule| ids.insert(rule.id()));
        self.rules.reverse();
    }

    pub fn item(&self, rule: &LineRule) -> Item {
        Item::Line { path: self.path.clone(), rule: rule.id() }
    }
}

impl Declared for Lines {
    fn hash(&self) -> StepHash {
        let add = |print: Fingerprint, rule: &LineRule| {
            let print = print.text("rule", &rule.id()).optional("line", rule.text().as_deref());
            if rule.uses_groups { print.flag("groups", true) } else { print }
        };
        self.rules.iter().fold(Fingerprint::new("lines").text("path", &self.path), add).finish()
    }

    fn items(&self, _: &Step) -> Items {
        self.rules.iter().map(|rule| (self.item(rule), None)).collect()
    }

    fn access(&self) -> Vec<Entry> {
        Vec::new()
    }

    fn purpose(&self) -> Purpose {
        Purpose::File
    }

    fn execution(&self) -> Execution {
        Execution::Brief
    }
}

impl Listed for Lines {
    const KEYS: &[&str] = &["lines", "validate", "create"];
    const CLASS: Class = Class::Converge;

    fn read(fields: &mut Fields, entry: ListEntry<'_>) -> Option<Self> {
        let path = entry.path_without_rights(fields)?;
        let list = present(entry.tree, "lines");
        let items = list.map_or(&[][..], |list| list.as_seq().unwrap_or(std::slice::from_ref(list)));
        let mut rules = Vec::new();
        let mut known = BTreeMap::new();
        for item in items.iter().filter(|item| !item.is_null()) {
            let Some(rule) = read_rule(fields, item, &path) else { continue };
            match known.insert(rule.id(), rule.text()) {
                None => rules.push(rule),
                Some(text) if text == rule.text() => {}
                Some(_) => fields.unsuitable(
                    item,
                    "an earlier item is about the same line".to_owned(),
                    "remove one of the two",
                ),
            }
        }
        let validator = fields.optional_text(entry.tree, "validate").filter(|text| !text.trim().is_empty());
        let is_created = fields.flag(entry.tree, "create", false);
        Some(Self { path, rules, validators: validator.map(Redacted::new).into_iter().collect(), is_created })
    }

    fn position(&self) -> Position {
        Position::InList
    }

    fn output(&self) -> Option<Output<'_>> {
        Some(Output::File(&self.path))
    }

    fn source(&self) -> Option<Source> {
        None
    }

    fn link(&mut self, _: &Earlier) {}

    fn watcher(&self) -> Option<Watcher> {
        None
    }
}

fn read_rule(fields: &mut Fields, item: &Tree, path: &str) -> Option<LineRule> {
    const WHAT: &str = "an item of `lines`";
    if item.as_str().is_none() {
        let entries = fields.mapping(item, WHAT)?;
        fields.closed_keys(entries, WHAT, &RULE_KEYS);
    }
    let line = item.as_str().map(str::to_owned).or_else(|| fields.optional_text(item, "line"));
    let line = line.map(|text| text.lines().collect::<Vec<_>>().join("\n")).filter(|text| !text.trim().is_empty());
    let key = fields.optional_text(item, "key").filter(|key| !key.trim().is_empty());
    let value = fields.optional_text(item, "value");
    let pattern = expression(fields, item, "match");
    let is_absent = fields.flag(item, "absent", false);

    let is_single = |text: &String| !text.contains('\n');
    let wanted = match (line, &key, value, &pattern) {
        (Some(line), None, None, None) if !is_absent || is_single(&line) => Wanted::Line(Redacted::new(line)),
        (Some(line), None, None, Some(_)) if is_single(&line) => Wanted::Line(Redacted::new(line)),
        (None, Some(_), Some(value), None) if is_single(&value) => {
            let separator = fields.optional_text(item, "separator").unwrap_or_else(|| "=".to_owned());
            Wanted::Value { separator, value: Redacted::new(value) }
        }
        (None, Some(_), None, None) | (None, None, None, Some(_)) if is_absent => Wanted::Any,
        _ => {
            let hint = "write `line` with an optional `match`, or `key` and `value`; `absent: true` needs one of `line`, \
                        `match` and `key`. A text of several lines can only be added";
            fields.unsuitable(item, format!("{WHAT} does not describe one line"), hint);
            return None;
        }
    };
    let is_of_sshd = path.starts_with("/etc/ssh/sshd_config");
    let is_condition =
        matches!(&wanted, Wanted::Line(text) if text.expose().trim_start().to_lowercase().starts_with("match "));
    if is_of_sshd && is_condition && matches!(&wanted, Wanted::Line(text) if is_single(text.expose())) {
        let message = "other items would not be put below this `Match`, and would apply to everybody".to_owned();
        fields.unsuitable(item, message, "write the whole block as one text of several lines");
    }
    let before = expression(fields, item, "before")
        .or_else(|| (is_of_sshd && !is_condition && !is_absent).then(|| SSHD_CONDITION.to_owned()));
    let section = fields.optional_text(item, "section").map(|name| name.trim_matches(['[', ']']).to_owned());
    let (after, uses_groups) = (expression(fields, item, "after"), fields.flag(item, "groups", false));
    let rule =
        LineRule { wanted, is_absent, pattern, key, section, before, ignores_case: is_of_sshd, after, uses_groups };
    if uses_groups {
        check_groups(fields, item, &rule);
    }
    Some(rule)
}

fn check_groups(fields: &mut Fields, item: &Tree, rule: &LineRule) {
    let message = match rule.pattern.as_ref().zip(rule.text()).filter(|_| !rule.is_absent) {
        None => Some("`groups` needs `match` and `line`".to_owned()),
        Some((pattern, text)) => unknown_group(pattern, &text).map(|name| format!("`match` has no group `{name}`")),
    };
    if let Some(message) = message {
        fields.unsuitable(item, message, r"write it as in `{ match: '^#(Port .*)', line: '\1', groups: true }`");
    }
}

fn expression(fields: &mut Fields, item: &Tree, key: &str) -> Option<String> {
    let text = fields.optional_text(item, key)?;
    if let Err(error) = regex::bytes::Regex::new(&text) {
        let cause = error.to_string().lines().last().unwrap_or_default().replace("error: ", "");
        let message = format!("`{key}` is not a regular expression: {cause}");
        fields.unsuitable(
            present(item, key)?,
            message,
            r"put `\` before special characters; lookarounds are not supported",
        );
    }
    Some(text)
}
