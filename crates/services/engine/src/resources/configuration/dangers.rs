//! Names the commands and deletions of a plan that can destroy data.

use std::collections::BTreeMap;

use muster_cloudinit::edit::Hazard;
use muster_cloudinit::migrations::only_starts_software;
use muster_cloudinit::{Document, Item, Reaction};
use muster_plan::Change;
use muster_plan::{Action, ResourceChange, ResourceVerb, Risk};
use muster_store::NodeRecord;
use muster_types::{DataKind, NodeName, ResourceKind, fold};

use crate::EngineConfig;
use crate::compile::DesiredNode;
use crate::inspect::held_data::is_lost;
use crate::inspect::observe::Observation;
use crate::inspect::protection::{holds_data, is_protected, undone_commands};
use crate::planning::edits::PlannedEdit;
use crate::planning::edits::change::EDITED_COMMANDS;
use crate::planning::prepared::Prepared;
use crate::stored::{self, Applied};

const REPEATED: &str = "this command has run on the machine before it left the file, and runs a second time; \
                        with `repeat: false`, it counts as done";
const RERUN: &str = "this command or its `env` has changed, so it runs a second time; `rerun: true` accepts that";
const READABLE: &str = "the earlier version has no mode for this private file, so all accounts can read it again";
const ON_TOP: &str = "it runs on top of the former command, whose `undo` is held back by the protected data";
const DELETED: &str = "the file may be protected data, of which the node keeps only a backup";
const UNKNOWN_PAST: &str = "its recorded configuration cannot be read, so the plan may not name all that changes or \
                            leaves the node";
const UNKNOWN_UNDO: &str = "its recorded configuration cannot be read, so any `undo` may run when the host leaves";
/// The name of the entries for a recorded document that cannot be read.
const RECORD: &str = "record";

/// What needs a question because the file does not show it: commands that run on top of their former
/// versions, private files that a rollback makes readable, and rights that a user gets from a second recipe.
pub(super) fn of_unasked(
    prepared: &Prepared,
    node: &DesiredNode,
    planned: &PlannedEdit,
    is_rollback: bool,
) -> Vec<ResourceChange> {
    let (node, edit, origins) = (&node.name, &planned.edit, &planned.rendered.origins);
    let Some(record) = prepared.observation.records.get(node).filter(|it| it.document.is_some()) else {
        return Vec::new();
    };
    let change = |name: &str, reason: &str| update(name, reason).on(node);
    let mut changes = Vec::new();

    let is_applied = matches!(prepared.facts.get(node).map(|facts| &facts.change), Some(Change::Apply { .. }));
    if let Some(edited) = edit.edited_commands.as_ref().filter(|_| origins.edits_in_place && is_applied) {
        let reason = format!("{}: new commands run in place, and the effects of former ones stay", edited.reason);
        let change = change(EDITED_COMMANDS, &reason);
        changes.push(if holds_data(record) {
            change.destroying_data_of(node)
        } else {
            change.with_risk(Risk::INTERRUPTS_WORK)
        });
    }

    changes.extend(edit.hazards.iter().filter_map(|hazard| match hazard {
        Hazard::RunsAgain(step) => is_applied.then(|| change(step.as_str(), RERUN).with_risk(Risk::INTERRUPTS_WORK)),
        Hazard::BecomesReadable(step) => {
            (is_applied && is_rollback).then(|| change(step.as_str(), READABLE).with_risk(Risk::OPENS_ACCESS))
        }
        // It needs no `--allow-destroy`, which would hold back revocations. The agent still guards the data.
        Hazard::UnknownPast => {
            Some(change(RECORD, UNKNOWN_PAST).with_risk(Risk::INTERRUPTS_WORK.and(Risk::OPENS_ACCESS)))
        }
        Hazard::FollowsUndo(_) | Hazard::Deletes { .. } => None,
    }));

    for name in origins.joined_users.intersection(&edit.access.gaining) {
        let reason = "it gets the groups, keys and sudo rules of all its entries, which are more than it has";
        changes.push(change(&Item::User(name.clone()).to_string(), reason).with_risk(Risk::OPENS_ACCESS));
    }
    changes
}

/// For a node that keeps its machine. A command that sets something up may destroy it when it runs again.
pub(super) fn of_edit(prepared: &Prepared, desired: &DesiredNode, planned: &PlannedEdit) -> Vec<ResourceChange> {
    let node = &desired.name;
    let preview = planned.answer.preview().map(|preview| &preview.reply);
    let mut changes: Vec<_> =
        preview.iter().flat_map(|preview| &preview.repeated).map(|step| update(step, REPEATED)).collect();

    let record = prepared.observation.records.get(node);
    let holds_undo_back = record.is_some_and(|record| is_protected(record, desired));
    if !holds_undo_back && !record.is_some_and(holds_data) {
        return changes.into_iter().map(|change| change.with_risk(Risk::LOSES_DATA).on(node)).collect();
    }

    let is_there = |path: &String| {
        preview.is_none_or(|preview| preview.removals.iter().any(|removal| removal.path.as_ref() == Some(path)))
    };
    changes.extend(planned.edit.hazards.iter().filter_map(|hazard| match hazard {
        Hazard::FollowsUndo(step) => holds_undo_back.then(|| update(step.as_str(), ON_TOP)),
        Hazard::Deletes { step, path } => is_there(path).then(|| update(step.as_str(), DELETED)),
        Hazard::RunsAgain(_) | Hazard::BecomesReadable(_) | Hazard::UnknownPast => None,
    }));
    changes.into_iter().map(|change| change.destroying_data_of(node)).collect()
}

fn update(name: &str, reason: &str) -> ResourceChange {
    ResourceChange::new(ResourceVerb::Update, ResourceKind::Configuration, name, reason)
}

/// Each `undo` and reload that runs on the existing hosts which these actions give back.
pub(super) fn of_leaving(config: &EngineConfig, observation: &Observation, actions: &[Action]) -> Vec<ResourceChange> {
    let mut changes = Vec::new();
    let mut reloads: BTreeMap<Item, Vec<NodeName>> = BTreeMap::new();
    for action in actions.iter().filter(|action| action.verb.is_destructive() && !action.extra) {
        let is_host = action
            .machine
            .as_ref()
            .is_some_and(|machine| config.providers.of(machine).capabilities().existing_hosts.is_some());
        let Some(record) = observation.records.get(&action.node).filter(|it| is_host && !is_lost(it, observation))
        else {
            continue;
        };
        let document = match stored::applied(record) {
            Applied::Nothing => continue,
            Applied::Known(document) => document,
            Applied::Unreadable => {
                let change =
                    ResourceChange::new(ResourceVerb::Remove, ResourceKind::Configuration, RECORD, UNKNOWN_UNDO);
                changes.extend((!record.keep).then(|| change.with_risk(Risk::LOSES_DATA).on(&action.node)));
                continue;
            }
        };
        for item in last_reloads(document) {
            reloads.entry(item).or_default().push(action.node.clone());
        }
        for effect in undone_commands(document).into_iter().filter(|_| !record.keep) {
            let reason = format!("the `undo` of {} runs when the host leaves", effect.step);
            let change =
                ResourceChange::new(ResourceVerb::Remove, ResourceKind::Configuration, effect.item.to_string(), reason);
            let risk = Risk::LOSES_DATA.only_if(!has_only_disposable_data(record, &effect.item));
            changes.push(change.with_risk(risk).on(&action.node));
        }
    }
    changes.extend(reloads.into_iter().map(|(item, nodes)| {
        let reason = format!("on {}: it may run once more, after its files are undone", fold(&nodes));
        ResourceChange::new(ResourceVerb::Remove, ResourceKind::Configuration, item.to_string(), reason)
    }));
    changes
}

/// Whether the item is the `on_remove` of a recipe which has declared that nothing of it on this node has to last.
fn has_only_disposable_data(record: &NodeRecord, item: &Item) -> bool {
    let Some(recipe) = item.removed_recipe() else { return false };
    let claims = record.data.claims.iter().filter(|(key, _)| key.split('/').next() == Some(recipe));
    let kinds: Vec<DataKind> = claims.map(|(_, claim)| claim.kind).collect();
    !kinds.is_empty() && kinds.iter().all(|kind| *kind == DataKind::Disposable)
}

/// Only the node knows the recipe of each reload, and whether its files will change.
fn last_reloads(document: &Document) -> impl Iterator<Item = Item> {
    let steps = document.steps.iter().filter(|step| step.undo.is_none() && !only_starts_software("", step.id.as_str()));
    let commands = steps.filter(|step| {
        matches!(step.kind.watcher().and_then(|watcher| watcher.on_removal), Some(Reaction::Command(_)))
    });
    commands.map(|step| Item::Reload(step.id.to_string()))
}
