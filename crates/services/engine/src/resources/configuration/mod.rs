//! Plans the removal of what has left the configuration of nodes. The agents carry it out with their next document.

mod dangers;
mod kept;
mod shared;

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use muster_api::{Condition, Notice, Removal};
use muster_cloudinit::{Effect, Item, Step, items};
use muster_plan::{Action, ResourceChange, ResourceVerb, Risk, Verb};
use muster_types::{NodeName, ResourceKind, fold};

pub(crate) use kept::{kept_after, kept_now};

use super::resource::{HealthInputs, PlanInputs, RemovalInputs, Resource, ResourcePlan};
use crate::EngineError;
use crate::report::file_changes::Comparison;
use crate::report::package_notices;

pub(super) struct Configuration;

#[async_trait]
impl Resource for Configuration {
    /// The notices of hosts without a preview. The plan for the nodes has collected the previews.
    type Seen = BTreeMap<NodeName, Vec<Notice>>;

    async fn observe(&self, inputs: PlanInputs<'_>) -> Result<Self::Seen, EngineError> {
        let has_changes = inputs.prepared.plan.actions().iter().any(|action| action.verb != Verb::Keep);
        if !has_changes || inputs.engine.config.providers.existing_hosts().is_none() {
            return Ok(Self::Seen::new());
        }
        Ok(package_notices::ask(&Comparison::new(inputs.engine, inputs.desired_state, inputs.prepared)).await)
    }

    fn plan(&self, inputs: PlanInputs<'_>, mut notices: Self::Seen) -> Result<ResourcePlan, EngineError> {
        let keeps_machine = |action: &&Action| matches!(action.verb, Verb::Configure | Verb::Start) && !action.extra;
        let actions: Vec<&Action> = inputs.prepared.plan.actions().iter().filter(keeps_machine).collect();
        let mut plan = shared::plan(inputs);
        let prepared = inputs.prepared;
        plan.changes.extend(dangers::of_leaving(&inputs.engine.config, &prepared.observation, prepared.plan.actions()));
        for action in &actions {
            if let Some(preview) = prepared.previews.of(&action.node) {
                notices.entry(action.node.clone()).or_default().extend(preview.reply.notices.iter().cloned());
            }
        }
        plan.changes.extend(entries_of(notices));
        if actions.is_empty() {
            return Ok(plan);
        }

        let comparison = Comparison::new(inputs.engine, inputs.desired_state, inputs.prepared);
        let mut grouped: BTreeMap<Removal, Vec<NodeName>> = BTreeMap::new();
        for action in actions {
            let preview = inputs.prepared.previews.of(&action.node);
            plan.changes.extend(dangers::of_unasked(
                &comparison,
                inputs.prepared,
                action,
                inputs.desired_state.is_rollback(),
            ));
            plan.changes.extend(dangers::of_edit(&comparison, inputs.prepared, action));
            let removals = match preview {
                Some(preview) => preview.reply.removals.clone(),
                None if action.follows => Vec::new(),
                None => from_record(&comparison, action),
            };
            for removal in removals {
                grouped.entry(removal).or_default().push(action.node.clone());
            }
        }

        let change = |(removal, nodes): (Removal, Vec<NodeName>)| {
            let Removal { item, effect, interrupts_work, opens_access, .. } = removal;
            let reason = format!("on {}: {effect}", fold(&nodes));
            ResourceChange::new(ResourceVerb::Remove, ResourceKind::Configuration, comparison.cleaned(&item), reason)
                .with_risk(Risk { interrupts_work, opens_access, loses_data: false })
        };
        plan.changes.extend(grouped.into_iter().map(change));
        Ok(plan)
    }

    async fn plan_removal(&self, inputs: RemovalInputs<'_>) -> Vec<ResourceChange> {
        dangers::of_leaving(inputs.config, inputs.observation, inputs.plan.actions())
    }

    async fn conditions(&self, _: HealthInputs<'_>) -> Vec<Condition> {
        // A removal that fails makes its node fail, and what is kept has its own list in the status.
        Vec::new()
    }
}

/// One entry for each notice, with all its nodes.
fn entries_of(notices: BTreeMap<NodeName, Vec<Notice>>) -> impl Iterator<Item = ResourceChange> {
    let mut grouped: BTreeMap<Notice, Vec<NodeName>> = BTreeMap::new();
    for (node, notices) in notices {
        for notice in notices {
            grouped.entry(notice).or_default().push(node.clone());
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
fn from_record(comparison: &Comparison<'_>, action: &Action) -> Vec<Removal> {
    let removals = left_since_record(comparison, action).into_iter().map(|effect| Removal {
        item: effect.item.to_string(),
        path: None,
        effect: "it is undone if it is unchanged; the node could not be asked".to_owned(),
        interrupts_work: effect.item.removal_interrupts_work(),
        opens_access: effect.item.removal_opens_access(),
    });
    removals.collect()
}

/// What the recorded document of a node has and its next one lacks, as far as that is undone.
fn left_since_record(comparison: &Comparison<'_>, action: &Action) -> Vec<Effect> {
    let Some(new) = comparison.document(&action.node, 0) else { return Vec::new() };
    let wanted = items(&new.steps);
    let applied = comparison.applied(&action.node, action.verb);
    let left = applied.iter().flat_map(Step::effects).filter(|effect| {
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
        can_be_undone && (new.prunes || effect.item.gives_access()) && effect.item.has_left(&wanted)
    });
    left.collect()
}
