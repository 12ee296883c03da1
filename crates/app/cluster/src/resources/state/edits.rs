//! Compares a cluster file with the one that was last applied, for the changes that no observation of machines shows:
//! volumes that go with their machines, and the settings of the controller.

use std::collections::BTreeMap;

use muster_engine::compile::Compiled;
use muster_engine::sources_hash;
use muster_plan::{Plan, ResourceChange, ResourceVerb, Risk};
use muster_spec::{ClusterSpec, GroupSpec};
use muster_types::{GroupName, ResourceKind};

use crate::open::ClusterFile;

/// `applied`: `None` for a new cluster.
pub(super) fn changes(
    applied: Option<&Compiled>,
    cluster: &ClusterFile,
    plan: &Plan,
    is_limited: bool,
) -> Vec<ResourceChange> {
    let compiled = &cluster.compiled;
    let Some(applied) = applied else { return Vec::new() };
    let mut changes = lost_volumes(applied, cluster, plan);
    let mut edits = settings(&applied.spec, &compiled.spec);
    edits.extend(protection(applied, compiled));
    if plan.is_partial() && !is_limited && sources_hash(&applied.sources) != sources_hash(&compiled.sources) {
        edits.push("it was edited; the other nodes get the edits at their next `up`, start or repair".to_owned());
    }
    changes
        .extend(edits.into_iter().map(|edit| ResourceChange::new(ResourceVerb::Update, ResourceKind::File, "", edit)));
    changes
}

pub(super) fn of_secret(name: &str, is_former_value: bool) -> ResourceChange {
    let change = if is_former_value { "returns to a former value" } else { "has a new value" };
    let reason = format!("the secret `{name}` {change}; a service gets it at its next start");
    ResourceChange::new(ResourceVerb::Update, ResourceKind::File, "", reason)
}

/// Existing hosts keep their disks.
fn lost_volumes(applied: &Compiled, cluster: &ClusterFile, plan: &Plan) -> Vec<ResourceChange> {
    let losses = plan.actions().iter().filter(|action| action.verb.is_destructive() && !action.extra);
    let deleted = losses.filter(|action| {
        action
            .machine
            .as_ref()
            .is_some_and(|machine| cluster.opened.providers.of(machine).capabilities().existing_hosts.is_none())
    });
    let volumes = deleted.flat_map(|action| applied.volumes().filter(|volume| volume.node == action.node));
    let entries = volumes.map(|volume| {
        let reason = "its disks are deleted with the machine";
        let change = ResourceChange::new(ResourceVerb::Remove, ResourceKind::Volume, &volume.name, reason);
        change.on(&volume.node).with_risk(Risk::LOSES_DATA)
    });
    entries.collect()
}

/// Edits that change no node now, but what may happen to it later.
fn settings(old: &ClusterSpec, new: &ClusterSpec) -> Vec<String> {
    let mut edits = Vec::new();
    match (old.healing.off, new.healing.off) {
        (false, true) => edits.push("healing is switched off".to_owned()),
        (true, false) => edits.push("healing is switched on".to_owned()),
        _ => edits.extend((old.healing != new.healing).then(|| "the limits of `healing` change".to_owned())),
    }
    for group in &new.groups {
        let Some(before) = old.group(&group.name) else { continue };
        let name = &group.name;
        let scaling = |group: &GroupSpec| group.scale.map(|scale| (scale, group.population.bounds()));
        if scaling(before) != scaling(group) {
            edits.push(format!("the automatic scaling of group {name} changes"));
        }
        match (before.is_disposable(), group.is_disposable()) {
            (false, true) => edits.push(format!("group {name} becomes disposable, so healing may delete its disks")),
            (true, false) => edits.push(format!("group {name} is no longer disposable")),
            (true, true) | (false, false) => {}
        }
    }
    edits
}

/// Groups that get or lose `keep: true`, which may also come from a recipe or a volume.
fn protection(old: &Compiled, new: &Compiled) -> Vec<String> {
    let [old, new]: [BTreeMap<GroupName, bool>; 2] = [old, new].map(|compiled| {
        let one_each = compiled.spec.groups.iter().map(|group| (group.name.clone(), 1)).collect();
        compiled.desired(&BTreeMap::new(), &one_each).into_iter().map(|node| (node.group, node.keep)).collect()
    });
    let changed = new.into_iter().filter(|(group, keep)| old.get(group).is_some_and(|before| before != keep));
    let effect = |keep| if keep { "gets `keep: true`" } else { "loses `keep: true` for new machines" };
    changed.map(|(group, keep)| format!("group {group} {}", effect(keep))).collect()
}
