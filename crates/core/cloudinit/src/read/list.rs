//! Reads `muster.reload`, and `muster.steps`: the versioned list of the steps that cloud-config lacks. Unknown keys are errors.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_doc::{Key, Tree, codes, suggest};
use muster_types::StepsVersion;

use super::plain_path;
use super::script_keys::{timeout, undo};
use crate::StepKind;
use crate::draft::Draft;
use crate::fields::{Fields, present};
use crate::kinds::Listed;

/// An entry of the list, with the keys that several kinds have.
pub(crate) struct ListEntry<'a> {
    pub(crate) tree: &'a Tree,
    pub(crate) name: String,
    /// Sorted and without duplicates, so that neither changes the step's hash.
    pub(crate) files: Vec<String>,
    pub(crate) timeout: Option<Duration>,
}

impl ListEntry<'_> {
    /// The name, if it is an absolute path.
    pub(crate) fn folder(&self, fields: &mut Fields) -> Option<String> {
        let is_valid = self.name.len() > 1 && self.name == plain_path(&self.name);
        self.name_if(is_valid, fields, "write an absolute path, as in `/opt/app`")
    }

    /// The name, if it can be a part of a file name.
    pub(crate) fn word(&self, fields: &mut Fields) -> Option<String> {
        let is_valid = self.name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
        self.name_if(is_valid, fields, "use letters, digits, dots, dashes and underscores")
    }

    fn name_if(&self, is_valid: bool, fields: &mut Fields, hint: &str) -> Option<String> {
        if !is_valid {
            fields.unsuitable(self.tree, format!("`{}` is not a valid name for this step", self.name), hint);
        }
        is_valid.then(|| self.name.clone())
    }
}

/// `before` contains the steps that precede those of the list.
pub(super) fn read(fields: &mut Fields, tree: &Tree, before: &[Draft]) -> Vec<Draft> {
    let Some(block) = present(tree, "muster") else { return Vec::new() };
    let Some(entries) = fields.mapping(block, "`muster`") else { return Vec::new() };
    let mut keys = vec!["absent", "keep_going", "prune", "reload"];
    if let Some(version) = present(block, "version") {
        keys.extend(["steps", "version"]);
        if fields.number(version, "`version`").is_some_and(|number| StepsVersion(number) > StepsVersion::CURRENT) {
            fields.unsuitable(version, "these steps need a newer agent".to_owned(), "run `muster upgrade`");
            return Vec::new();
        }
    }
    closed_keys(fields, entries, "`muster`", &keys);

    let written: BTreeSet<&str> = before.iter().filter_map(|draft| draft.kind.file()).map(String::as_str).collect();
    let mut drafts = Vec::new();
    for key in ["steps", "reload"] {
        let items = present(block, key).and_then(|list| fields.list(list, &format!("`{key}`"))).unwrap_or_default();
        for item in items.iter().filter(|item| !item.is_null()) {
            check_files(fields, item, &written);
            if let Some(draft) = entry(fields, item) {
                add(&mut drafts, draft, fields, present(item, "name").unwrap_or(item));
            }
        }
    }
    drafts
}

/// Reads one entry, without comparing it with others.
pub(crate) fn entry(fields: &mut Fields, tree: &Tree) -> Option<Draft> {
    let kind = tree.get("kind").and_then(Tree::as_str).unwrap_or("reload");
    let what = format!("an item of `{kind}`");
    fields.mapping(tree, &what)?;
    if present(tree, "name").is_none() {
        fields.missing(tree, &what, "name");
    }
    // The other keys are checked in any case.
    let name = fields.optional_text(tree, "name").unwrap_or_default();
    let has_name = !name.is_empty();
    let files = present(tree, "files").and_then(Tree::as_seq).unwrap_or_default();
    let files: BTreeSet<String> = files.iter().filter_map(Tree::as_str).map(plain_path).collect();
    let entry = ListEntry { tree, name, files: files.into_iter().collect(), timeout: timeout(fields, tree) };
    StepKind::read(kind, fields, entry).filter(|_| has_name)
}

pub(crate) fn read_entry<K: Listed>(
    key: &str,
    variant: fn(K) -> StepKind,
    fields: &mut Fields,
    entry: ListEntry<'_>,
) -> Option<Draft> {
    let tree = entry.tree;
    let mut keys = [&["name"], K::KEYS].concat();
    keys.extend(tree.get("kind").map(|_| "kind"));
    closed_keys(fields, tree.as_map()?, &format!("an item of `{key}`"), &keys);

    let name = format!("{key}[{}]", entry.name);
    Some(Draft { name, kind: variant(K::read(fields, entry)?), class: K::CLASS, undo: undo(fields, tree) })
}

/// Several recipes may name the same unit. It keeps its first position, unless it has to wait for more software.
fn add(drafts: &mut Vec<Draft>, draft: Draft, fields: &mut Fields, name: &Tree) {
    let Some(at) = drafts.iter().position(|known| known.name == draft.name) else { return drafts.push(draft) };
    let shown = name.as_str().unwrap_or_default();
    let (StepKind::Unit(unit), StepKind::Unit(other)) = (&mut drafts[at].kind, draft.kind) else {
        let message = format!("the reload step `{shown}` is defined twice");
        return fields.unsuitable(name, message, "merge them, or rename one of them");
    };
    if unit.state != other.state {
        let message = format!("`{shown}` has another `state` in an earlier entry of `units`");
        return fields.unsuitable(name, message, "give it the same state in all recipes of the group");
    }
    let waits = other.software.iter().any(|id| !unit.software.contains(id));
    unit.join(other);
    if waits {
        drafts[at..].rotate_left(1);
    }
}

fn check_files(fields: &mut Fields, entry: &Tree, written: &BTreeSet<&str>) {
    let items = present(entry, "files").and_then(|list| fields.list(list, "`files`")).unwrap_or_default();
    for item in items.iter().filter(|item| !item.is_null()) {
        let Some(text) = fields.text(item, "an item of `files`") else { continue };
        if !text.starts_with('/') || !written.contains(plain_path(&text).as_str()) {
            let message = format!("no item of `write_files` writes `{text}`, so changes to it are not detected");
            let written: Vec<&str> = written.iter().copied().collect();
            fields.unsuitable(item, message, &suggest::hint(&text, &written, "file"));
        }
    }
}

fn closed_keys(fields: &mut Fields, entries: &[(Key, Tree)], what: &str, known: &[&str]) {
    for (key, _) in entries.iter().filter(|(key, _)| !known.contains(&key.text.as_str())) {
        let message = format!("`{}` is not a key of {what}", key.text);
        fields.error(codes::READ_UNKNOWN_KEY, key.span, message, &suggest::hint(&key.text, known, "key"));
    }
}
