//! Names the commands and deletions of a plan that can destroy data.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use muster_cloudinit::migrations::only_starts_software;
use muster_cloudinit::{Absent, Class, Command, Item, Reaction, Section, Step, StepKind, parse_document};
use muster_plan::Change;
use muster_plan::{Action, ResourceChange, ResourceVerb, Risk};
use muster_store::NodeRecord;
use muster_types::{DataKind, NodeName, ResourceKind, fold};

use crate::EngineConfig;
use crate::inspect::held_data::is_lost;
use crate::inspect::observe::Observation;
use crate::inspect::protection::{holds_data, is_protected, undone_commands};
use crate::node::config_diff::{EDITED_COMMANDS, possible};
use crate::planning::prepared::Prepared;
use crate::report::file_changes::Comparison;

const ONCE: Class = Class::Once { rerun: false };
const REPEATED: &str = "this command has run on the machine before it left the file, and runs a second time; \
                        with `repeat: false`, it counts as done";
const RERUN: &str = "this command or its `env` has changed, so it runs a second time; `rerun: true` accepts that";
const READABLE: &str = "the earlier version has no mode for this private file, so all accounts can read it again";
const OTHERS_READ: u32 = 0o004;
const ON_TOP: &str = "it runs on top of the former command, whose `undo` is held back by the protected data";
const DELETED: &str = "the file may be protected data, of which the node keeps only a backup";

/// What needs a question because the file does not show it: commands that run on top of their former
/// versions, private files that a rollback makes readable, and rights that a user gets from a second recipe.
pub(super) fn of_unasked(
    comparison: &Comparison<'_>,
    prepared: &Prepared,
    action: &Action,
    is_rollback: bool,
) -> Vec<ResourceChange> {
    let node = &action.node;
    let record = prepared.observation.records.get(node);
    let Some((applied, rendered)) =
        record.and_then(|record| record.document.as_ref()).zip(comparison.rendered(node, 0))
    else {
        return Vec::new();
    };
    let change = |name: &str, reason: &str| {
        ResourceChange::new(ResourceVerb::Update, ResourceKind::Configuration, name, reason).on(node)
    };
    let mut changes = Vec::new();

    let is_applied = matches!(prepared.facts.get(node).map(|facts| &facts.change), Some(Change::Apply { .. }));
    if rendered.origins.edits_in_place
        && is_applied
        && let Some((_, edits)) = possible(applied.expose(), &rendered.document)
    {
        let change = change(
            EDITED_COMMANDS,
            &format!("{edits}: new commands run in place, and the effects of former ones stay"),
        );
        changes.push(if record.is_some_and(holds_data) {
            change.destroying_data_of(node)
        } else {
            change.with_risk(Risk { interrupts_work: true, ..Risk::NONE })
        });
    }

    if is_applied {
        let old = comparison.applied(node, action.verb);
        let new = parse_document(&rendered.document).map(|document| document.steps).unwrap_or_default();
        for step in &new {
            let Some(before) = old.iter().find(|before| before.id == step.id) else { continue };
            if runs_again_unasked(step, before) && old.iter().all(|other| other.hash != step.hash) {
                changes.push(change(step.id.as_str(), RERUN).with_risk(Risk::INTERRUPTS_WORK));
            }
            if is_rollback && becomes_readable(step, before) {
                changes.push(change(step.id.as_str(), READABLE).with_risk(Risk::OPENS_ACCESS));
            }
        }
    }

    if !rendered.origins.joined_users.is_empty() {
        let old = comparison.applied(node, action.verb);
        let new = comparison.render(node, 0).unwrap_or_default();
        for name in
            rendered.origins.joined_users.iter().filter(|name| !rights(&new, name).is_subset(&rights(&old, name)))
        {
            let reason = "it gets the groups, keys and sudo rules of all its entries, which are more than it has";
            changes.push(
                change(&Item::User(name.clone()).to_string(), reason)
                    .with_risk(Risk { opens_access: true, ..Risk::NONE }),
            );
        }
    }
    changes
}

fn runs_again_unasked(step: &Step, before: &Step) -> bool {
    let is_unasked = |command: &Command| command.reruns_unasked && command.section == Section::Run;
    matches!(&step.kind, StepKind::Command(command) if is_unasked(command)) && step.hash != before.hash
}

/// A version of an earlier release gives a file with a secret the ordinary mode.
fn becomes_readable(step: &Step, before: &Step) -> bool {
    let (StepKind::File(new), StepKind::File(old)) = (&step.kind, &before.kind) else { return false };
    let was_private = old.mode.or(old.private_mode).is_some_and(|mode| mode & OTHERS_READ == 0);
    was_private && !new.append && new.mode.or(new.private_mode).is_none()
}

fn rights<'a>(steps: &'a [Step], name: &str) -> BTreeSet<&'a String> {
    let users = steps.iter().filter_map(|step| if let StepKind::User(user) = &step.kind { Some(user) } else { None });
    users
        .filter(|user| user.name == name)
        .flat_map(|user| [&user.groups, &user.sudo, &user.ssh_authorized_keys])
        .flatten()
        .collect()
}

/// For a node that keeps its machine. A command that sets something up may destroy it when it runs again.
pub(super) fn of_edit(comparison: &Comparison<'_>, prepared: &Prepared, action: &Action) -> Vec<ResourceChange> {
    let node = &action.node;
    let preview = prepared.previews.of(node).map(|preview| &preview.reply);
    let change =
        |step: &str, reason: &str| ResourceChange::new(ResourceVerb::Update, ResourceKind::Configuration, step, reason);
    let mut changes: Vec<_> =
        preview.iter().flat_map(|preview| &preview.repeated).map(|step| change(step, REPEATED)).collect();

    let record = prepared.observation.records.get(node);
    let desired = prepared.desired.iter().find(|desired| desired.name == *node);
    let holds_undo_back = record.zip(desired).is_some_and(|(record, desired)| is_protected(record, desired));
    if !holds_undo_back && !record.is_some_and(holds_data) {
        return changes.into_iter().map(|change| change.with_risk(Risk::LOSES_DATA).on(node)).collect();
    }

    let applied = comparison.applied(node, action.verb);
    let steps = comparison.render(node, 0).unwrap_or_default();
    let lacks = |steps: &[Step], step: &Step| steps.iter().all(|other| other.hash != step.hash);
    let has_held_undo =
        holds_undo_back && applied.iter().any(|old| old.class == ONCE && old.undo.is_some() && lacks(&steps, old));
    for step in steps.iter().filter(|step| lacks(&applied, step)) {
        let is_there = |path: &String| {
            preview.is_none_or(|preview| preview.removals.iter().any(|removal| removal.path.as_ref() == Some(path)))
        };
        match &step.kind {
            StepKind::Command(_) if has_held_undo && step.class == ONCE => {
                changes.push(change(step.id.as_str(), ON_TOP));
            }
            StepKind::Absent(Absent(path)) if !path.starts_with("/etc/") && is_there(path) => {
                changes.push(change(step.id.as_str(), DELETED));
            }
            _ => {}
        }
    }
    changes.into_iter().map(|change| change.destroying_data_of(node)).collect()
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
        for item in last_reloads(record) {
            reloads.entry(item).or_default().push(action.node.clone());
        }
        for effect in undone_commands(record).into_iter().filter(|_| !record.keep) {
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
fn last_reloads(record: &NodeRecord) -> impl Iterator<Item = Item> {
    let document = record.document.as_ref().and_then(|text| parse_document(text.expose()).ok()).unwrap_or_default();
    let steps =
        document.steps.into_iter().filter(|step| step.undo.is_none() && !only_starts_software("", step.id.as_str()));
    let commands = steps.filter(|step| {
        matches!(step.kind.watcher().and_then(|watcher| watcher.on_removal), Some(Reaction::Command(_)))
    });
    commands.map(|step| Item::Reload(step.id.to_string()))
}
