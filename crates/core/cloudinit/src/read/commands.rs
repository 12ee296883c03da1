//! Reads `bootcmd` and `runcmd`.

use std::collections::BTreeMap;

use muster_doc::{Node, Tree};
use muster_types::Redacted;
use muster_types::shell::quote;

use super::script_keys::{shell, timeout, undo};
use crate::draft::Draft;
use crate::fields::{Fields, is_split_text, present};
use crate::kinds::ensure::variables;
use crate::{Command, Section, StepKind};

const KEYS: &[&str] = &["command", "env", "repeat", "rerun", "timeout", "undo"];

/// An item is a shell command, a list of words, or a mapping with `command`, `env`, `rerun`, `timeout` and `undo`. Null items (as a lone
/// comment) are skipped; the others keep their index in the list.
pub(crate) fn read(fields: &mut Fields, tree: &Tree, section: Section) -> Vec<Draft> {
    let key = section.key();
    let Some(items) = present(tree, key).and_then(|tree| fields.list(tree, &format!("`{key}`"))) else {
        return Vec::new();
    };
    let keep_going = present(tree, "muster").is_some_and(|own| fields.flag(own, "keep_going", false));
    let numbered = items.iter().enumerate().filter(|(_, item)| !item.is_null());
    numbered.filter_map(|(index, item)| command(fields, section, keep_going, index, item)).collect()
}

fn command(fields: &mut Fields, section: Section, keep_going: bool, index: usize, item: &Tree) -> Option<Draft> {
    let name = format!("{}[{index}]", section.key());
    let variables = variables(fields, item);
    let (text, rerun, timeout) = match &item.node {
        Node::Map(_) if is_split_text(item) => {
            fields.not_text(item, &format!("`{name}`"), "a command");
            return None;
        }
        Node::Map(entries) => {
            fields.unknown_keys(entries, "a command", KEYS, &[]);
            // Neither moving a secret to `env` nor giving it another value may cost the machine.
            let rerun = fields.flag(item, "rerun", !variables.is_empty());
            let timeout = timeout(fields, item);
            let Some(command) = present(item, "command") else {
                fields.missing(item, &format!("`{name}`"), "command");
                return None;
            };
            (shell(fields, &name, command)?, rerun, timeout)
        }
        _ => (shell(fields, &name, item)?, false, None),
    };
    let text = with_variables(text, &variables);
    if text.contains('\0') {
        fields.unsuitable(item, format!("`{name}` contains a NUL byte"), "remove it: shells cannot read it");
        return None;
    }
    let repeats = fields.flag(item, "repeat", true);
    let reruns_unasked = rerun && present(item, "rerun").is_none();
    let kind = StepKind::Command(Command { section, text, keep_going, repeats, reruns_unasked, timeout });
    let undo = undo(fields, item).map(|undo| with_variables(undo, &variables));
    Some(Draft { undo, ..Draft::once(name, kind, rerun) })
}

/// A subshell has no arguments of its own, and keeps the variables from the later commands of the list.
fn with_variables(text: String, variables: &BTreeMap<String, Redacted<String>>) -> String {
    if variables.is_empty() {
        return text;
    }
    let exports: Vec<String> =
        variables.iter().map(|(name, value)| format!("export {name}={}\n", quote(value.expose()))).collect();
    format!("(\n{}{text}\n)", exports.concat())
}
