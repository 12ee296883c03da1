//! Tells the user what a revert cannot take back: in the plan, and after a rollout has stopped.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::Origins;
use muster_cloudinit::edit::NodeEdit;
use muster_cloudinit::{Effect, Item, Step, items};
use muster_plan::rollout::Role;
use muster_plan::{ResourceChange, ResourceVerb, Risk, Verb};
use muster_types::{NodeName, ResourceKind, fold};

use super::{GuardedChange, Notice, RolloutPlan};
use crate::Prepared;
use crate::planning::removed_rights::files_with_removed_rights;

/// The group's own commands whose `undo` a revert would need. Recipes guard the way in with their `access`.
pub(super) fn of_commands(edit: &NodeEdit, origins: &Origins) -> Vec<Notice> {
    let known = items(edit.applied_steps());
    let added =
        edit.changed_steps().flat_map(Step::effects).filter(Effect::has_undo).filter(|it| !known.contains(&it.item));
    let own = added.filter(|effect| !origins.recipes.contains_key(&effect.item.to_string()));
    own.map(|effect| Notice::HeldUndo(effect.step)).collect()
}

pub(super) fn of_access(edit: &NodeEdit) -> Vec<Notice> {
    let (old, new, ended) = (edit.applied_steps(), &edit.next, &edit.access.ended);
    let reverted = edit.reverted();
    let mut notices = Vec::new();
    if reverted.is_some() {
        let added = &items(&new.steps) - &items(old);
        let is_added =
            |name: &String| added.contains(&Item::File(name.clone())) || added.contains(&Item::User(name.clone()));
        let subjects = ended.subjects().into_iter().map(str::to_owned);
        notices.push(Notice::Ended(subjects.filter(|name| !is_added(name)).collect()));
    }
    notices.extend(ended.interrupted_sudo(old, &new.steps).into_iter().map(Notice::InterruptedSudo));
    let returning = files_with_removed_rights(reverted.as_deref().unwrap_or(old), &new.steps);
    notices.extend(returning.into_iter().map(Notice::Returning));
    notices
}

impl Prepared {
    /// Names the resources whose changes a revert would not take back.
    pub fn warning_of_lasting_changes(&self) -> Option<String> {
        let name = |change: &ResourceChange| match change.kind {
            ResourceKind::Volume => Some(format!("the volume {}, apart from its exports", change.name)),
            ResourceKind::Certificate if change.risk.interrupts_work => {
                Some(format!("the certificate {}", change.name))
            }
            ResourceKind::Network if change.name == "vpn" => Some("the VPN".to_owned()),
            _ => None,
        };
        let names: BTreeSet<String> = self.plan.changes().iter().filter_map(name).collect();
        let names = Vec::from_iter(names).join(", ");
        (self.reverts_on_failure() && !names.is_empty())
            .then(|| format!("a revert would not take back the changes of {names}"))
    }

    /// Adds the questions and warnings. `asking`: the nodes whose groups have rollouts turned on.
    pub(super) fn with_notices(mut self, asking: &BTreeSet<NodeName>) -> Self {
        let edits = || self.rollout.edits.iter().filter(|(node, _)| asking.contains(*node));
        let mut by_cause: BTreeMap<&str, Vec<NodeName>> = BTreeMap::new();
        for (node, edit) in edits() {
            let cause = match &edit.repair {
                Some(checks) if checks.is_healthy => continue,
                Some(checks) if checks.passing.is_empty() => {
                    "failing already, so only a failed step or unit can stop the rollout"
                }
                Some(_) => "some health checks fail already, so only the others can stop the rollout",
                None if edit.role == Role::Repair => {
                    "failing or unreachable already, so the edit is applied at once, and stays if it fails"
                }
                None => continue,
            };
            by_cause.entry(cause).or_default().push(node.clone());
        }

        let mut questions: Vec<_> =
            grouped(edits()).iter().filter_map(|(notice, nodes)| question(notice, nodes)).collect();
        let configured = self.actions().iter().filter(|action| action.verb == Verb::Configure).map(|it| &it.node);
        let moving = configured.filter(|node| self.vpn.moves(&self.observation, node)).chain(&self.rollout.unguarded);
        let moving: BTreeSet<NodeName> = moving.cloned().collect();
        let moving: Vec<NodeName> = moving.intersection(asking).cloned().collect();
        questions.extend((!moving.is_empty()).then(|| question_without_rollout(&moving)));
        self.warnings.extend(by_cause.iter().map(|(cause, nodes)| format!("{}: {cause}", fold(nodes))));
        self.with_changes(questions)
    }
}

/// The warnings after a rollout has stopped.
pub(crate) fn access_warnings(rollout: &RolloutPlan) -> Vec<String> {
    let mut warnings = Vec::new();
    for (notice, nodes) in grouped(rollout.edits.iter()) {
        let nodes = fold(&nodes);
        warnings.push(match notice {
            Notice::Ended(subjects) => format!(
                "on {nodes}, removed or replaced access is not reverted: {}; `muster rollback` gives it back",
                subjects.join(", ")
            ),
            Notice::Returning(path) => format!(
                "on {nodes}, the former {path} still has the entries that the edit removes; \
                 apply a corrected file to end that access"
            ),
            Notice::HeldUndo(_) | Notice::InterruptedSudo(_) => continue,
        });
    }
    warnings
}

fn grouped<'a>(edits: impl Iterator<Item = (&'a NodeName, &'a GuardedChange)>) -> BTreeMap<&'a Notice, Vec<NodeName>> {
    let mut all: BTreeMap<&Notice, Vec<NodeName>> = BTreeMap::new();
    for (node, edit) in edits {
        for notice in &edit.notices {
            all.entry(notice).or_default().push(node.clone());
        }
    }
    all
}

fn question(notice: &Notice, nodes: &[NodeName]) -> Option<ResourceChange> {
    let (name, cause) = match notice {
        Notice::HeldUndo(step) => (
            step.clone(),
            "it cannot be reverted, even if it cuts the node off: no `undo` runs on a machine with protected data",
        ),
        Notice::InterruptedSudo(subject) => (
            format!("sudo:{subject}"),
            "the old rights end at once, and a revert leaves neither; to avoid that, add the new ones in an earlier run",
        ),
        Notice::Returning(path) => {
            (format!("access:{path}"), "its removed entries end only with the batch, and a revert gives them back")
        }
        Notice::Ended(_) => return None,
    };
    let reason = format!("on {}: {cause}", fold(nodes));
    let entry = ResourceChange::new(ResourceVerb::Add, ResourceKind::Configuration, name, reason);
    Some(entry.with_risk(if matches!(notice, Notice::Returning(_)) {
        Risk::OPENS_ACCESS
    } else {
        Risk::INTERRUPTS_WORK
    }))
}

fn question_without_rollout(nodes: &[NodeName]) -> ResourceChange {
    let reason = format!("on {}: entering or leaving a VPN has no batches and no revert", fold(nodes));
    ResourceChange::new(ResourceVerb::Remove, ResourceKind::Configuration, "rollout", reason)
        .with_risk(Risk::INTERRUPTS_WORK)
}
