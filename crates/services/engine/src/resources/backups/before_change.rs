//! Plans a backup of all data before a run with an irreversible step, which may change the data of other nodes than its own, and
//! of the data of a node before its machine goes.

use std::collections::{BTreeMap, BTreeSet};

use muster_plan::{Plan, ResourceChange, ResourceVerb, Verb};
use muster_types::{NodeName, ResourceKind};

use super::call::status_of;
use crate::compile::Coverage;
use crate::inspect::held_data::absent_data;
use crate::planning::orders::{BackupOrders, Keys, Orders};
use crate::planning::prepared::Prepared;
use crate::resources::resource::PlanInputs;

const REASON: &str = "before the steps that cannot be reverted";

/// Such a run may wait for hours, or stop, before it reaches any node.
pub fn begins_with_backup(plan: &Plan) -> bool {
    plan.changes().iter().any(|change| change.kind == ResourceKind::Backup && change.reason == REASON)
}

pub(super) fn plan(inputs: PlanInputs<'_>, changes: &mut Vec<ResourceChange>) -> Option<Orders> {
    let (prepared, policy) = (inputs.prepared, &inputs.engine.config.policy);
    if policy.backups.skips_backup {
        return None;
    }
    let is_due =
        changes.iter().any(|it| it.irreversible && !it.node.as_ref().is_some_and(|node| is_new(prepared, node)));
    let BackupOrders { mut keys, obstacle } =
        if is_due { of_all(prepared, &policy.away) } else { BackupOrders { keys: Keys::new(), obstacle: None } };
    for (node, leaving) in of_leaving(prepared) {
        keys.entry(node).or_default().extend(leaving);
    }
    keys.retain(|_, keys| !keys.is_empty());

    let entry = |node, key| ResourceChange::new(ResourceVerb::Add, ResourceKind::Backup, key, REASON).on(node);
    changes.extend(keys.iter().flat_map(|(node, keys)| keys.iter().map(move |key| entry(node, key))));
    changes.extend(obstacle.iter().map(|(node, key)| entry(node, key)));
    (!keys.is_empty() || obstacle.is_some()).then_some(Orders::Backups(BackupOrders { keys, obstacle }))
}

fn is_new(prepared: &Prepared, node: &NodeName) -> bool {
    prepared.plan.actions().iter().any(|action| action.node == *node && !action.extra && action.verb == Verb::Create)
}

/// The data that a node can back up now, each with whether it is replicated.
fn present_data(prepared: &Prepared, node: &NodeName) -> Option<BTreeMap<String, bool>> {
    let reply = prepared.replies.get(node)?.as_ref().ok()?;
    let status = status_of(reply)?;
    let gone = &absent_data(reply) | &status.unfinished();
    Some(status.covered.into_iter().filter(|(key, _)| !gone.contains(key)).collect())
}

fn of_all(prepared: &Prepared, away: &BTreeSet<NodeName>) -> BackupOrders {
    let (mut keys, mut replicated, mut missing) = (Keys::new(), BTreeSet::new(), Vec::new());
    for node in prepared.desired.iter().filter(|it| !is_new(prepared, &it.name) && !away.contains(&it.name)) {
        let Some(record) = prepared.observation.records.get(&node.name).filter(|it| it.document_hash.is_some()) else {
            continue;
        };
        if let Some(mut data) = present_data(prepared, &node.name) {
            data.retain(|key, is_replicated| !*is_replicated || replicated.insert((&node.group, key.clone())));
            keys.insert(node.name.clone(), data.into_keys().collect());
        } else {
            let is_held = |key: &&String| record.data.claims.contains_key(*key) || key.starts_with(Coverage::VOLUME);
            missing.extend(node.backed_up().filter(is_held).map(|key| (node, key.clone())));
        }
    }
    let obstacle = missing.into_iter().find(|(node, key)| !replicated.contains(&(&node.group, key.clone())));
    BackupOrders { keys, obstacle: obstacle.map(|(node, key)| (node.name.clone(), key)) }
}

/// The data of the nodes that work and lose their machines, unless a member that stays has a copy.
fn of_leaving(prepared: &Prepared) -> Keys {
    let actions = || prepared.plan.actions().iter().filter(|action| !action.extra);
    let (mut keys, mut replicated) = (Keys::new(), BTreeSet::new());
    for action in actions().filter(|action| action.verb.is_destructive()) {
        let mut data = present_data(prepared, &action.node).unwrap_or_default();
        data.retain(|key, is_replicated| {
            let mut staying = actions().filter(|it| it.group == action.group && !it.verb.is_destructive());
            let has_copy =
                staying.any(|it| present_data(prepared, &it.node).is_some_and(|data| data.contains_key(key)));
            !*is_replicated || !has_copy && replicated.insert((&action.group, key.clone()))
        });
        keys.insert(action.node.clone(), data.into_keys().collect());
    }
    keys
}
