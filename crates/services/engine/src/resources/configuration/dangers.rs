//! Names the commands and deletions of a plan that can destroy data.

use muster_cloudinit::{Absent, Class, Step, StepKind};
use muster_plan::{Action, ResourceChange, ResourceVerb, Risk};
use muster_types::ResourceKind;

use crate::EngineConfig;
use crate::inspect::observe::Observation;
use crate::inspect::protection::{holds_data, is_protected, undone_commands};
use crate::planning::prepared::Prepared;
use crate::report::file_changes::Comparison;

const ONCE: Class = Class::Once { rerun: false };
const REPEATED: &str = "this command has run on the machine before it left the file, and runs a second time";
const ON_TOP: &str = "it runs on top of the former command, whose `undo` is held back by the protected data";
const DELETED: &str = "the file may be protected data, of which the node keeps only a backup";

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

/// Each `undo` that runs on the existing hosts which these actions give back.
pub(super) fn of_leaving(config: &EngineConfig, observation: &Observation, actions: &[Action]) -> Vec<ResourceChange> {
    let mut changes = Vec::new();
    for action in actions.iter().filter(|action| action.verb.is_destructive() && !action.extra) {
        let is_host = action
            .machine
            .as_ref()
            .is_some_and(|machine| config.providers.of(machine).capabilities().existing_hosts.is_some());
        let Some(record) = observation.records.get(&action.node).filter(|record| is_host && !record.keep) else {
            continue;
        };
        for effect in undone_commands(record) {
            let reason = format!("the `undo` of {} runs when the host leaves", effect.step);
            let change =
                ResourceChange::new(ResourceVerb::Remove, ResourceKind::Configuration, effect.item.to_string(), reason);
            changes.push(change.with_risk(Risk::LOSES_DATA).on(&action.node));
        }
    }
    changes
}
