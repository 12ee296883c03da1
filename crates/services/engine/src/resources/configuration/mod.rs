//! Plans the removal of what has left the configuration of nodes. The agents carry it out with their next document.

mod dangers;
pub(crate) mod kept;
pub(crate) mod shared;

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use muster_api::{Condition, Notice, Removal};
use muster_cloudinit::edit::NodeEdit;
use muster_cloudinit::{Effect, Item};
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
    type Seen = ();

    async fn observe(&self, _: PlanInputs<'a>) -> Result<Self::Seen, EngineError> {
        Ok(())
    }

    fn plan(&self, inputs: PlanInputs<'a>, (): Self::Seen) -> Result<ResourcePlan, EngineError> {
        let (config, prepared) = (&inputs.engine.config, inputs.prepared);
        let mut plan = shared::plan(inputs);
        plan.changes.extend(dangers::of_leaving(config, &prepared.observation, prepared.plan.actions()));
        plan.changes.extend(notices(&prepared.edits));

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
            for removal in removals {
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

/// One entry for each notice, with all its nodes.
fn notices(edits: &Edits) -> impl Iterator<Item = ResourceChange> {
    let mut grouped: BTreeMap<Notice, Vec<NodeName>> = BTreeMap::new();
    for (node, planned) in edits.iter() {
        for notice in planned.answer.preview().into_iter().flat_map(|preview| &preview.reply.notices) {
            grouped.entry(notice.clone()).or_default().push(node.clone());
        }
    }
    grouped.into_iter().map(|(Notice { item, effect, interrupts_work }, nodes)| {
        let reason = format!("on {}: {effect}", fold(&nodes));
        ResourceChange::new(ResourceVerb::Update, ResourceKind::Configuration, item, reason)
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
