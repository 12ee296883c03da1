//! Reads the typed steps of a configuration, and gives their list its name and version.

use muster_api::CheckKind;
use muster_cloudinit::{STEPS_VERSION, Step, StepKind, UnitState, read_step};
use muster_doc::{Key, Node, Tree};

use super::reloads::child;
use crate::merge::kind_of;

/// The step of a part that consists of one typed step.
pub(super) fn step_of(part: &Tree) -> Option<Step> {
    let [entry] = part.get("muster")?.get("reload")?.as_seq()? else { return None };
    kind_of(entry)?;
    // This key is only for the owner, and is taken out of the document later.
    let keys = entry.as_map()?.iter().filter(|(key, _)| key.text != "irreversible");
    read_step(&Tree::map(keys.map(|(key, value)| (key.text.as_str(), value.clone())), entry.span))
}

/// Renames the list and gives it a version, unless it has only plain reloads.
pub(super) fn add_version(config: &mut Tree) {
    let is_needed = reloads(config).iter().any(needs_version);
    let Some(Tree { node: Node::Map(keys), span }) = child(config, "muster").filter(|_| is_needed) else { return };
    for (key, _) in keys.iter_mut().filter(|(key, _)| key.text == "reload") {
        "steps".clone_into(&mut key.text);
    }
    let version = Tree::plain(STEPS_VERSION.to_string(), *span);
    keys.insert(0, (Key { text: "version".to_owned(), span: *span }, version));
}

/// That a unit runs is a health check.
pub(super) fn check_of(step: &Step) -> Option<CheckKind> {
    let StepKind::Unit(unit) = &step.kind else { return None };
    (unit.state == UnitState::Running && !unit.is_template()).then(|| CheckKind::Unit { name: unit.name.clone() })
}

fn needs_version(entry: &Tree) -> bool {
    kind_of(entry).is_some() || entry.get("on_remove").or(entry.get("after")).is_some()
}

fn reloads(config: &mut Tree) -> &mut [Tree] {
    super::rules::items(child(config, "muster").and_then(|own| child(own, "reload")))
}
