//! Reads `muster.reload`, and `muster.steps`: the versioned list of the steps that cloud-config lacks. Unknown keys are errors.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_doc::{Tree, suggest};

use super::files;
use super::plain_path;
use super::script_keys::{timeout, undo};
use crate::StepKind;
use crate::access::lists_rights;
use crate::draft::{Draft, Drafts};
use crate::fields::{Fields, present};
use crate::kinds::Listed;
use crate::kinds::owner::Owner;

/// The value of `muster.version`, which a document has together with the list `muster.steps`.
pub const STEPS_VERSION: u32 = 2;

/// An entry of the list, with the keys that several kinds have.
pub(crate) struct ListEntry<'a> {
    pub(crate) tree: &'a Tree,
    pub(crate) name: String,
    /// Sorted and without duplicates, so that neither changes the step's hash.
    pub(crate) files: Vec<String>,
    pub(crate) timeout: Option<Duration>,
}

/// The steps of the list, in which the entries with the same name have become one.
#[derive(Default)]
struct Joined {
    /// `None` where a step has moved to the end.
    drafts: Vec<Option<Draft>>,
    positions: BTreeMap<String, usize>,
}

impl ListEntry<'_> {
    /// The name, if it is an absolute path.
    pub(crate) fn folder(&self, fields: &mut Fields) -> Option<String> {
        let is_valid = self.name.len() > 1 && self.name == plain_path(&self.name);
        self.name_if(is_valid, fields, "write an absolute path, as in `/opt/app`")
    }

    /// The same, if it is no path of the agent.
    pub(crate) fn path(&self, fields: &mut Fields) -> Option<String> {
        let path = self.folder(fields)?;
        let is_free = !path.contains(char::is_control) && !files::OWN_FILES.iter().any(|own| path.starts_with(own));
        self.name_if(is_free, fields, "use a path without control characters, and none of Muster's own")
    }

    /// The same, if it is no file that gives access. Revocations and checks against lockouts need all the text of those.
    pub(crate) fn path_without_rights(&self, fields: &mut Fields) -> Option<String> {
        let path = self.path(fields)?;
        if lists_rights(&path) || ["/etc/passwd", "/etc/shadow", "/etc/group", "/etc/gshadow"].contains(&path.as_str())
        {
            let message = format!("`{path}` gives access, which Muster could not revoke in this form");
            fields.unsuitable(
                self.tree,
                message,
                "use `users`, or write a whole file, as in /etc/sudoers.d or /etc/exports.d",
            );
        }
        Some(path)
    }

    pub(crate) fn mode(&self, fields: &mut Fields) -> Option<u32> {
        files::permissions(fields, present(self.tree, "mode")?)
    }

    pub(crate) fn owner(&self, fields: &mut Fields) -> Option<Owner> {
        files::owner(fields, present(self.tree, "owner")?)
    }

    /// A required text of one line.
    pub(crate) fn text(&self, fields: &mut Fields, key: &str) -> Option<String> {
        let text = fields.optional_text(self.tree, key).unwrap_or_default().trim().to_owned();
        if text.is_empty() || text.contains(char::is_control) {
            let message = format!("`{}` needs one line of text as its `{key}`", self.name);
            fields.unsuitable(self.tree.get(key).unwrap_or(self.tree), message, &format!("write `{key}: …`"));
            return None;
        }
        Some(text)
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

/// `before` contains the steps of cloud-config. `check` compares a step of the list with all others.
pub(super) fn read(
    fields: &mut Fields,
    tree: &Tree,
    before: &[Draft],
    check: impl Fn(&mut Fields, &Tree, &Draft, &Drafts<'_>),
) -> Vec<Draft> {
    let Some(block) = present(tree, "muster") else { return Vec::new() };
    let Some(entries) = fields.mapping(block, "`muster`") else { return Vec::new() };
    let mut keys = vec!["absent", "keep_going", "prune", "reload"];
    if let Some(version) = present(block, "version") {
        keys.extend(["steps", "version"]);
        if fields.number(version, "`version`").is_some_and(|number: u32| number > STEPS_VERSION) {
            let message = "the list of steps has an unknown `version`".to_owned();
            fields.unsuitable(version, message, &format!("write `version: {STEPS_VERSION}`"));
            return Vec::new();
        }
    }
    fields.closed_keys(entries, "`muster`", &keys);

    let mut joined = Joined::default();
    let mut places = Vec::new();
    for key in ["steps", "reload"] {
        let items = present(block, key).and_then(|list| fields.list(list, &format!("`{key}`"))).unwrap_or_default();
        for item in items.iter().filter(|item| !item.is_null()) {
            let draft = entry(fields, item);
            places.push((draft.as_ref().map(|draft| draft.name.clone()), item));
            if let Some(draft) = draft {
                joined.add(draft, fields, present(item, "name").unwrap_or(item));
            }
        }
    }

    let drafts = joined.finish();
    let all = Drafts::new(before.iter().chain(&drafts).collect());
    let has_ensure = drafts.iter().any(|draft| draft.kind.has_test());
    for (name, item) in places {
        let is_unit = item.get("kind").and_then(Tree::as_str) == Some("units");
        check_files(fields, item, &all, is_unit && has_ensure);
        if let Some(draft) = name.and_then(|name| all.by_name.get(name.as_str()).copied()) {
            check(fields, item, draft, &all);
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
    fields.closed_keys(tree.as_map()?, &format!("an item of `{key}`"), &keys);

    let name = format!("{key}[{}]", entry.name);
    Some(Draft {
        name,
        kind: variant(K::read(fields, entry)?),
        class: K::CLASS,
        undo: undo(fields, tree),
        is_deferred: present(tree, "defer").map(|_| fields.flag(tree, "defer", false)),
    })
}

impl Joined {
    fn push(&mut self, draft: Draft) {
        self.positions.insert(draft.name.clone(), self.drafts.len());
        self.drafts.push(Some(draft));
    }

    /// Several recipes may name the same unit. It keeps its first position, unless it has to wait for more software.
    fn add(&mut self, draft: Draft, fields: &mut Fields, name: &Tree) {
        let Some(&at) = self.positions.get(&draft.name) else { return self.push(draft) };
        let shown = name.as_str().unwrap_or_default();
        match (self.drafts[at].as_mut().map(|known| &mut known.kind), draft.kind) {
            (Some(StepKind::Lines(lines)), StepKind::Lines(more)) => lines.join(more),
            (Some(StepKind::Unit(unit)), StepKind::Unit(other)) if unit.state == other.state => {
                let waits = other.software.iter().any(|id| !unit.software.contains(id));
                unit.join(other);
                if let Some(moved) = self.drafts[at].take_if(|_| waits) {
                    self.push(moved);
                }
            }
            (_, StepKind::Unit(_)) => {
                let message = format!("`{shown}` has another `state` in an earlier entry of `units`");
                fields.unsuitable(name, message, "give it the same state in all recipes of the group");
            }
            (_, StepKind::Copy(_)) => {
                let hint = "remove one of the two; a recipe of the group may have the other";
                fields.unsuitable(name, format!("`{shown}` is copied twice"), hint);
            }
            _ => {
                let message = format!("the reload step `{shown}` is defined twice");
                fields.unsuitable(name, message, "merge them, or rename one of them");
            }
        }
    }

    fn finish(self) -> Vec<Draft> {
        let mut drafts: Vec<Draft> = self.drafts.into_iter().flatten().collect();
        for draft in &mut drafts {
            if let StepKind::Lines(lines) = &mut draft.kind {
                lines.drop_replaced_rules();
            }
        }
        drafts
    }
}

/// `follows_commands`: an entry of `ensure` may fill the path.
fn check_files(fields: &mut Fields, entry: &Tree, all: &Drafts<'_>, follows_commands: bool) {
    let items = present(entry, "files").and_then(|list| fields.list(list, "`files`")).unwrap_or_default();
    for item in items.iter().filter(|item| !item.is_null()) {
        let Some(text) = fields.text(item, "an item of `files`") else { continue };
        let path = plain_path(&text);
        if !text.starts_with('/') || !follows_commands && !all.has_named(&path) {
            let message = format!("no item of `write_files` writes `{text}`, so changes to it are not detected");
            let written: Vec<&str> =
                all.all.iter().filter_map(|draft| draft.kind.filled_path()).map(String::as_str).collect();
            fields.unsuitable(item, message, &suggest::hint(&text, &written, "file"));
        }
    }
}
