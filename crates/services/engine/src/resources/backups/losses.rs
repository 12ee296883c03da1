//! Names the backups that are deleted with a machine.

use muster_plan::{ResourceChange, Verb};
use muster_types::{NodeName, ResourceKind};

use super::record::BackupRecord;
use crate::resources::data::deleted;
use crate::resources::resource::{PlanInputs, RemovalInputs};

/// The nodes whose machines the plan deletes with their disks.
pub(super) fn deleted_nodes(inputs: PlanInputs<'_>) -> impl Iterator<Item = &NodeName> {
    let (providers, observation) = (&inputs.engine.config.providers, &inputs.prepared.observation);
    let actions = inputs.prepared.plan.actions().iter().filter(move |action| {
        let is_deleted = action.machine.as_ref().is_some_and(|machine| !providers.of(machine).keeps_machines());
        let exists = observation.machine(&action.node).is_some();
        matches!(action.verb, Verb::Replace | Verb::Remove) && !action.extra && exists && is_deleted
    });
    actions.map(|action| &action.node)
}

pub(super) fn of_plan(inputs: PlanInputs<'_>, record: &BackupRecord) -> Vec<ResourceChange> {
    let protected = |node| entries(record, node).into_iter().map(move |entry| entry.destroying_data_of(node));
    deleted_nodes(inputs).flat_map(protected).collect()
}

pub(super) fn of_removal(inputs: RemovalInputs<'_>) -> Vec<ResourceChange> {
    let record = BackupRecord::read(inputs.config, &inputs.observation.name).unwrap_or_default();
    inputs.deleted().flat_map(|node| entries(&record, &node.name)).collect()
}

fn entries(record: &BackupRecord, node: &NodeName) -> Vec<ResourceChange> {
    record.stored_on(node).into_iter().map(|place| deleted(ResourceKind::Backup, place, node)).collect()
}
