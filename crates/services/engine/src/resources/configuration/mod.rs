//! Plans the removal of what has left the configuration of nodes. The agents carry it out with their next document.

mod dangers;
pub(crate) mod kept;
pub(crate) mod package_servers;
pub(crate) mod shared;

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use muster_api::{Condition, Notice, Removal};
use muster_cloudinit::edit::NodeEdit;
use muster_cloudinit::{Effect, Item, gives_access, items};
use muster_plan::{Action, ResourceChange, ResourceVerb, Risk, Verb};
use muster_types::{NodeName, ResourceKind, fold};

pub(crate) use kept::{kept_after, kept_now};

use super::resource::{HealthInputs, PlanInputs, RemovalInputs, Resource, ResourcePlan, WithNodes};
use crate::EngineError;
use crate::planning::edits::Edits;

pub(super) struct Configuration;

#[async_trait]
impl<'a> Resource<WithNodes<'a>> for Configuration {
    /// The plan for the nodes has collected the previews.
    type Seen = package_servers::Wanted;

    async fn observe(&self, inputs: PlanInputs<'a>) -> Result<Self::Seen, EngineError> {
        Ok(package_servers::observe(&inputs.prepared.edits).await)
    }

    fn plan(&self, inputs: PlanInputs<'a>, wanted: Self::Seen) -> Result<ResourcePlan, EngineError> {
        let (config, prepared) = (&inputs.engine.config, inputs.prepared);
        let mut plan = shared::plan(inputs);
        plan.changes.extend(dangers::of_leaving(config, &prepared.observation, prepared.plan.actions()));
        plan.changes.extend(notices(&prepared.edits));
        let (routes, warnings) = package_servers::plan(wanted);
        plan.changes.extend(routes);
        plan.warnings.extend(warnings);

        let desired: BTreeMap<_, _> = prepared.desired.iter().map(|node| (&node.name, node)).collect();
        let keeps_machine = |action: &&Action| matches!(action.verb, Verb::Configure | Verb::Start) && !action.extra;
        let mut grouped: BTreeMap<Removal, Vec<NodeName>> = BTreeMap::new();
        for action in prepared.plan.actions().iter().filter(keeps_machine) {
            let (Some(node), Some(planned)) = (desired.get(&action.node), prepared.edits.of(&action.node)) else {
                continue;
            };
            plan.changes.extend(dangers::of_unasked(prepared, node, planned, inputs.desired_state.is_rollback()));
            plan.changes.extend(dangers::of_edit(prepared, node, planned));
            let removals = match planned.answer.preview() {
                Some(preview) => preview.reply.removals.clone(),
                None if action.follows => Vec::new(),
                None => from_record(&planned.edit),
            };
            let edited = edited_lines(&planned.edit);
            for mut removal in removals {
                removal.opens_access &= !edited.contains(&removal.item);
                grouped.entry(removal).or_default().push(action.node.clone());
            }
        }

        let change = |(removal, nodes): (Removal, Vec<NodeName>)| {
            let Removal { item, effect, interrupts_work, opens_access, .. } = removal;
            let reason = format!("on {}: {effect}", fold(&nodes));
            ResourceChange::new(
                ResourceVerb::Remove,
                ResourceKind::Configuration,
                config.redactor.cleaned(&item),
                reason,
            )
            .with_risk(Risk { interrupts_work, opens_access, loses_data: false })
        };
        plan.changes.extend(grouped.into_iter().map(change));
        Ok(plan)
    }

    async fn plan_removal(&self, inputs: RemovalInputs<'a>) -> Vec<ResourceChange> {
        dangers::of_leaving(inputs.config, inputs.observation, inputs.plan.actions())
    }

    async fn conditions(&self, _: HealthInputs<'a>) -> Vec<Condition> {
        // A removal that fails makes its node fail, and what is kept has its own list in the status.
        Vec::new()
    }
}

/// The names of the lines that leave a file which gets at least as many new ones, unless that file decides on access.
fn edited_lines(edit: &NodeEdit) -> BTreeSet<String> {
    let mut leaving: BTreeMap<&String, Vec<String>> = BTreeMap::new();
    for effect in &edit.left {
        if let Item::Line { path, .. } = &effect.item {
            leaving.entry(path).or_default().push(effect.item.to_string());
        }
    }
    if leaving.is_empty() {
        return BTreeSet::new();
    }

    let (before, after) = (items(edit.applied_steps()), items(&edit.next.steps));
    leaving.retain(|path, lines| {
        let is_of_file = |item: &&Item| matches!(item, Item::Line { path: other, .. } if other == *path);
        after.difference(&before).filter(is_of_file).count() >= lines.len()
            && !gives_access(path)
            && !Item::File((*path).clone()).removal_opens_access()
    });
    leaving.into_values().flatten().collect()
}

/// One entry for each notice, with all its nodes.
fn notices(edits: &Edits) -> impl Iterator<Item = ResourceChange> {
    let mut grouped: BTreeMap<Notice, Vec<NodeName>> = BTreeMap::new();
    for (node, planned) in edits.iter() {
        for notice in planned.answer.preview().into_iter().flat_map(|preview| &preview.reply.notices) {
            grouped.entry(notice.clone()).or_default().push(node.clone());
        }
    }
    grouped.into_iter().map(|(Notice { item, effect, interrupts_work, is_removal }, nodes)| {
        let verb = if is_removal { ResourceVerb::Remove } else { ResourceVerb::Update };
        let reason = format!("on {}: {effect}", fold(&nodes));
        ResourceChange::new(verb, ResourceKind::Configuration, item, reason)
            .with_risk(Risk { interrupts_work, ..Risk::NONE })
    })
}

/// The names of the items that these entries of a plan undo or change.
pub(crate) fn removed_items(changes: &[ResourceChange]) -> BTreeSet<String> {
    let is_item = |change: &&ResourceChange| change.kind == ResourceKind::Configuration;
    changes.iter().filter(is_item).map(|change| change.name.clone()).collect()
}

/// What a node that could not be asked may remove.
fn from_record(edit: &NodeEdit) -> Vec<Removal> {
    let removals = undone(edit).map(|effect| Removal {
        item: effect.item.to_string(),
        path: None,
        effect: "it is undone if it is unchanged; the node could not be asked".to_owned(),
        interrupts_work: effect.item.removal_interrupts_work(),
        opens_access: effect.item.removal_opens_access(),
    });
    removals.collect()
}

/// What the recorded document of a node has and its next one lacks, as far as that is undone.
fn undone(edit: &NodeEdit) -> impl Iterator<Item = &Effect> {
    edit.left.iter().filter(|effect| {
        let can_be_undone = match effect.item {
            Item::User(_)
            | Item::Group(_)
            | Item::Home(_)
            | Item::UnitState(_)
            | Item::Package(_)
            | Item::PackageFile(_)
            | Item::Creation { .. }
            | Item::Hostname { .. } => false,
            Item::Command(_) | Item::Reload(_) | Item::Ensured(_) => effect.value.is_some(),
            _ => true,
        };
        can_be_undone && (edit.next.prunes || effect.item.gives_access())
    })
}
