//! Reads `muster`, our own extension of cloud-config. Unknown keys in it are errors.

use std::collections::BTreeSet;

use muster_doc::{Key, Tree, codes, suggest};

use super::commands::{shell, timeout, undo};
use super::files::plain_path;
use crate::draft::Draft;
use crate::fields::{Fields, present};
use crate::step::{Reload, StepKind};

/// Longest name of a reload step.
const NAME_LENGTH_MAX: usize = 64;
/// The paths of the agent's own files begin with one of these.
const OWN_FILES: [&str; 4] =
    ["/etc/systemd/system/muster-agent", "/run/muster/", "/usr/local/lib/muster/", "/var/lib/muster"];

/// The reload steps. `before` contains the steps that precede them.
pub(crate) fn reloads(fields: &mut Fields, tree: &Tree, before: &[Draft]) -> Vec<Draft> {
    let Some(block) = present(tree, "muster") else { return Vec::new() };
    let Some(entries) = fields.mapping(block, "`muster`") else { return Vec::new() };
    closed_keys(fields, entries, "`muster`", &["absent", "keep_going", "prune", "reload"]);
    let items = present(block, "reload").and_then(|tree| fields.list(tree, "`reload`")).unwrap_or_default();
    let written: BTreeSet<&str> = before.iter().filter_map(written_path).collect();
    let written: Vec<&str> = written.into_iter().collect();
    let mut names = BTreeSet::new();
    let mut drafts = Vec::new();
    for item in items.iter().filter(|item| !item.is_null()) {
        let Some((name, reload)) = reload(fields, item, &written) else { continue };
        if !names.insert(name.clone()) {
            let place = present(item, "name").unwrap_or(item);
            let message = format!("the reload step `{name}` is defined twice");
            fields.unsuitable(place, message, "merge them, or rename one of them");
            continue;
        }
        let draft = Draft::once(format!("reload[{name}]"), StepKind::Reload(reload), true);
        drafts.push(Draft { undo: undo(fields, item), ..draft });
    }
    drafts
}

/// The steps that delete files. `before` contains all steps that write files.
pub(crate) fn absent(fields: &mut Fields, tree: &Tree, before: &[Draft]) -> Vec<Draft> {
    let list = present(tree, "muster").and_then(|block| present(block, "absent"));
    let items = list.and_then(|tree| fields.list(tree, "`absent`")).unwrap_or_default();
    let mut paths = BTreeSet::new();
    for item in items.iter().filter(|item| !item.is_null()) {
        let Some(text) = fields.text(item, "an item of `absent`") else { continue };
        let path = plain_path(&text);
        if !text.starts_with('/') || text.contains(['\0', '*']) || path == "/" {
            let hint = "write the absolute path of each file, without `*`";
            fields.unsuitable(item, format!("`{text}` is not the path of one file"), hint);
        } else if OWN_FILES.iter().any(|own| path.starts_with(own)) {
            fields.unsuitable(
                item,
                format!("`{path}` belongs to Muster"),
                "remove this entry; the agent needs its files",
            );
        } else if before.iter().filter_map(written_path).any(|written| written == path) {
            let hint = "remove one of the two; a recipe of the group may write it";
            fields.unsuitable(item, format!("`{path}` is both written and declared absent"), hint);
        } else {
            paths.insert(path);
        }
    }
    paths.into_iter().map(|path| Draft::converge(format!("absent[{path}]"), StepKind::Absent(path))).collect()
}

fn written_path(draft: &Draft) -> Option<&str> {
    match &draft.kind {
        StepKind::File(file) => Some(&file.path),
        StepKind::Absent(path) => Some(path),
        _ => None,
    }
}

fn reload(fields: &mut Fields, item: &Tree, written: &[&str]) -> Option<(String, Reload)> {
    let entries = fields.mapping(item, "an item of `reload`")?;
    closed_keys(fields, entries, "an item of `reload`", &["name", "files", "command", "timeout", "undo"]);
    let (name, timeout) = (name(fields, item), timeout(fields, item));
    let files = files(fields, item, written);
    let command = match present(item, "command") {
        Some(command) => shell(fields, "command", command).filter(|text| is_command(fields, command, text)),
        None => {
            fields.missing(item, "an item of `reload`", "command");
            None
        }
    };
    Some((name?, Reload { files: files?, text: command?, timeout, watched: Vec::new() }))
}

fn name(fields: &mut Fields, item: &Tree) -> Option<String> {
    let Some(tree) = present(item, "name") else {
        fields.missing(item, "an item of `reload`", "name");
        return None;
    };
    let name = fields.text(tree, "`name`")?;
    let good = name.len() <= NAME_LENGTH_MAX
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "._@-".contains(c));
    if !good {
        let message = format!("`{name}` is not a valid name for a reload step");
        let hint = "use at most 64 letters, digits, dots, dashes, underscores and @, and start with a letter or digit";
        fields.unsuitable(tree, message, hint);
        return None;
    }
    Some(name)
}

/// Sorted and without duplicates, so that neither changes the step's hash.
fn files(fields: &mut Fields, item: &Tree, written: &[&str]) -> Option<Vec<String>> {
    let Some(tree) = present(item, "files") else {
        fields.missing(item, "an item of `reload`", "files");
        return None;
    };
    let items = fields.list(tree, "`files`")?;
    let mut files = BTreeSet::new();
    let mut good = true;
    for item in items.iter().filter(|item| !item.is_null()) {
        let Some(text) = fields.text(item, "an item of `files`") else {
            good = false;
            continue;
        };
        let path = plain_path(&text);
        if text.starts_with('/') && written.contains(&path.as_str()) {
            files.insert(path);
        } else {
            let message = format!("no item of `write_files` writes `{text}`, so changes to it are not detected");
            fields.unsuitable(item, message, &suggest::hint(&text, written, "file"));
            good = false;
        }
    }
    if good && files.is_empty() {
        let message = "a reload step has no `files`, so nothing would ever trigger it again".to_owned();
        fields.error(codes::READ_EMPTY, tree.span, message, "list the files of `write_files` that trigger it");
        return None;
    }
    good.then(|| files.into_iter().collect())
}

fn is_command(fields: &mut Fields, tree: &Tree, text: &str) -> bool {
    if text.trim().is_empty() {
        let message = "`command` of a reload step is empty".to_owned();
        fields.error(codes::READ_EMPTY, tree.span, message, "write a command, such as `systemctl reload nginx`");
    } else if text.contains('\0') {
        fields.unsuitable(tree, "`command` contains a NUL byte".to_owned(), "remove it: shells cannot read it");
    } else {
        return true;
    }
    false
}

fn closed_keys(fields: &mut Fields, entries: &[(Key, Tree)], what: &str, known: &[&str]) {
    for (key, _) in entries.iter().filter(|(key, _)| !known.contains(&key.text.as_str())) {
        let message = format!("`{}` is not a key of {what}", key.text);
        fields.error(codes::READ_UNKNOWN_KEY, key.span, message, &suggest::hint(&key.text, known, "key"));
    }
}
