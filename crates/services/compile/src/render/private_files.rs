//! Makes the files private whose content comes from a secret, unless they have a mode.

use std::cell::OnceCell;
use std::path::Path;

use muster_cloudinit::FileStep;
use muster_doc::{Key, Node, Tree, scalar};

use super::derived::is_derived;
use super::parts::Probe;
use super::reloads::child;
use super::rules::items;
use crate::from_recipe::pieces::{PROGRAM, VERBATIM};
use crate::handlers;

pub(super) fn mark(part: &mut Tree, probe: Probe<'_>) {
    let Some(probe) = probe else { return };
    let other = OnceCell::new();
    for (position, file) in items(child(part, "write_files")).iter_mut().enumerate() {
        let is_handler = is_handler(file);
        if appends(file) || has_mode(file) && !is_handler {
            continue;
        }
        let other = other.get_or_init(probe).get("write_files").and_then(|files| files.as_seq()?.get(position));
        if !has_secret(file, other) {
            continue;
        }

        let mode = if is_handler { "0700" } else { private_mode(file) };
        let span = file.span;
        let key = |text: &str| Key { text: text.to_owned(), span };
        let Node::Map(entries) = &mut file.node else { continue };
        entries.retain(|(key, _)| key.text != "permissions" && key.text != FileStep::PRIVATE_KEY);
        entries.push((key("permissions"), Tree::text(mode, span)));
        // Only the agent reads handlers, so no software can rely on their mode.
        if !is_handler {
            entries.push((key(FileStep::PRIVATE_KEY), Tree::plain("true", span)));
        }
    }
}

/// Removes the keys that are only for the compiler.
pub(super) fn remove_notes(part: &mut Tree) {
    for file in items(child(part, "write_files")) {
        if let Node::Map(entries) = &mut file.node {
            entries.retain(|(key, _)| key.text != PROGRAM && key.text != VERBATIM);
        }
    }
}

/// `other` is the same entry, rendered with other secrets.
pub(super) fn has_secret(file: &Tree, other: Option<&Tree>) -> bool {
    file.get("content").is_some_and(|content| is_derived(content, other.and_then(|other| other.get("content"))))
}

pub(super) fn has_mode(file: &Tree) -> bool {
    file.get("permissions").is_some_and(|mode| !mode.is_null()) && !is_set(file, PROGRAM)
}

pub(super) fn appends(file: &Tree) -> bool {
    is_set(file, "append")
}

pub(super) fn is_handler(file: &Tree) -> bool {
    file.get("path").and_then(Tree::as_str).is_some_and(|path| Path::new(path).starts_with(handlers::FOLDER))
}

/// Cloud-config also has the words of YAML 1.1.
pub(super) fn is_set(entry: &Tree, key: &str) -> bool {
    let is_true = |text: &str| {
        scalar::bool(text).unwrap_or_else(|| ["yes", "on", "1"].iter().any(|word| text.eq_ignore_ascii_case(word)))
    };
    entry.get(key).and_then(Tree::as_str).is_some_and(is_true)
}

/// A file of root can only have been given a group so that the group reads it. The group of a person may be everybody's.
fn private_mode(file: &Tree) -> &'static str {
    let owner = file.get("owner").and_then(Tree::as_str).and_then(|owner| owner.split_once(':'));
    let is_for_group =
        owner.is_some_and(|(user, group)| matches!(user, "" | "root" | "0") && !matches!(group, "" | "root" | "0"));
    match (is_set(file, PROGRAM), is_for_group) {
        (false, false) => "0600",
        (false, true) => "0640",
        (true, false) => "0700",
        (true, true) => "0750",
    }
}
