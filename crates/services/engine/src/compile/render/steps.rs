//! Gives the typed steps of a configuration the form that the node's agent reads.

use std::collections::BTreeMap;

use muster_api::CheckKind;
use muster_cloudinit::{Step, StepKind, UnitState, scripted};
use muster_doc::{Key, Node, Tree};
use muster_types::StepsVersion;

use super::reloads::child;
use crate::compile::merge::kind_of;

/// A rendered part of a configuration.
pub(super) struct RenderedPart<'a> {
    pub(super) recipe: Option<&'a String>,
    pub(super) tree: Tree,
}

/// The entry of a part that consists of one typed step.
fn entry_of(part: &Tree) -> Option<&Tree> {
    let [entry] = part.get("muster")?.get("reload")?.as_seq()? else { return None };
    kind_of(entry).map(|_| entry)
}

pub(super) fn step_of(part: &Tree) -> Option<Step> {
    scripted::step_of(entry_of(part)?)
}

/// Writes the parts as version 0.4 did. What no script can do stays typed, so that an older agent refuses it.
pub(super) fn as_scripts(parts: &mut [RenderedPart<'_>]) {
    let mut first_recipes = BTreeMap::new();
    for part in parts {
        let Some(step) = step_of(&part.tree) else { continue };
        let is_shared = *first_recipes.entry(step.id).or_insert(part.recipe) != part.recipe;
        let Some((files, reload)) = entry_of(&part.tree).filter(|_| !is_shared).and_then(scripted::as_script) else {
            continue;
        };

        let span = part.tree.span;
        reloads(&mut part.tree)[0] = reload;
        if let Node::Map(keys) = &mut part.tree.node {
            keys.insert(0, (Key { text: "write_files".to_owned(), span }, Tree::seq(files, span)));
        }
    }
}

/// Renames the list and gives it a version, if it has an entry that agents before 0.5 do not know.
pub(super) fn add_version(config: &mut Tree) {
    let has_new = reloads(config).iter().any(is_new);
    let Some(Tree { node: Node::Map(keys), span }) = child(config, "muster").filter(|_| has_new) else { return };
    for (key, _) in keys.iter_mut().filter(|(key, _)| key.text == "reload") {
        "steps".clone_into(&mut key.text);
    }
    let version = Tree::plain(StepsVersion::CURRENT.0.to_string(), *span);
    keys.insert(0, (Key { text: "version".to_owned(), span: *span }, version));
}

pub(super) fn has_version(config: &Tree) -> bool {
    config.get("muster").is_some_and(|own| own.get("version").is_some())
}

/// That a unit runs is a health check.
pub(super) fn check_of(step: &Step, agent: StepsVersion) -> Option<CheckKind> {
    let StepKind::Unit(unit) = &step.kind else { return None };
    if unit.state != UnitState::Running || unit.is_template() {
        None
    } else if agent == StepsVersion::with_scripts() {
        // A node lacks the script while it is configured by an earlier release of a built-in recipe.
        let script = scripted::unit_script(&unit.name);
        Some(CheckKind::Command { command: vec![format!("test ! -e {script} || {script} check")] })
    } else {
        Some(CheckKind::Unit { name: unit.name.clone() })
    }
}

fn is_new(entry: &Tree) -> bool {
    kind_of(entry).is_some() || entry.get("on_remove").is_some()
}

fn reloads(config: &mut Tree) -> &mut [Tree] {
    super::rules::items(child(config, "muster").and_then(|own| child(own, "reload")))
}
