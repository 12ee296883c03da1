//! Plans the preparation of the repositories, and names the data that no backup covers.

use std::collections::{BTreeMap, BTreeSet};

use muster_backup::{Access, Repository, SETTINGS_FILE};
use muster_plan::{ResourceChange, ResourceVerb, Risk, Verb};
use muster_types::{GroupName, NodeName, ResourceKind};

use super::call::status_of;
use super::record::{BackupRecord, key_of, server_of};
use crate::compile::{BackupTarget, Coverage, DesiredNode};
use crate::inspect::observe::volumes_of;
use crate::planning::orders::{Orders, Preparations};
use crate::planning::prepared::Prepared;
use crate::resources::resource::{PlanInputs, ResourcePlan};

const ENTRY: &str = "repository";

pub(super) fn plan(inputs: PlanInputs<'_>, record: &BackupRecord) -> ResourcePlan {
    let (prepared, policy) = (inputs.prepared, &inputs.engine.config.policy);
    let target = inputs.desired_state.backup_target();
    let mut plan = ResourcePlan { lasting_warnings: uncovered(prepared, target.as_ref()), ..ResourcePlan::default() };

    let mut nodes = Vec::new();
    for node in prepared.desired.iter().filter(|node| policy.asks_for(&node.name)) {
        let repositories = target.as_ref().map(|target| repositories_of(target, node)).unwrap_or_default();
        let (Some(target), false) = (&target, repositories.is_empty()) else {
            plan.changes.extend(ending(prepared, &node.name));
            continue;
        };
        let is_known = |repository| record.repositories.contains_key(&key_of(repository, &node.name));
        let is_new = policy.backups.forgets_repositories || !repositories.iter().all(is_known);
        if is_new || lacks_preparation(prepared, node, &repositories) || record.failures.contains_key(&node.name) {
            let verb = if is_new { ResourceVerb::Add } else { ResourceVerb::Update };
            let reason = describe(target, node, record, policy.backups.forgets_repositories);
            let mut change = ResourceChange::new(verb, ResourceKind::Backup, ENTRY, reason).on(&node.name);
            let has_other_password = |it: &Repository| {
                record.repositories.get(&key_of(it, &node.name)).is_some_and(|known| known.password != digest_of(it))
            };
            if repositories.iter().any(has_other_password) {
                change.reason.push_str("; the password has changed, and the former one stops opening the backups");
                change = change.with_risk(Risk::OPENS_ACCESS);
            }
            plan.changes.push(change);
            nodes.insert(if target.keeper() == Some(&node.name) { 0 } else { nodes.len() }, node.name.clone());
        }
    }
    if !nodes.is_empty() || !record.failures.is_empty() {
        plan.orders = Some(Orders::Repositories(Preparations(nodes)));
    }
    plan
}

/// According to the plan.
pub(crate) fn needs_preparation(changes: &[ResourceChange], node: &NodeName) -> bool {
    changes.iter().any(|it| it.kind == ResourceKind::Backup && it.name == ENTRY && it.node.as_ref() == Some(node))
}

/// Those that it stores, and its own.
pub(crate) fn repositories_of(target: &BackupTarget<'_>, node: &DesiredNode) -> Vec<Repository> {
    let served = target.server(&node.name).into_iter().flat_map(|server| server.repositories);
    let own = node.backed_up().next().map(|_| target.repository(&node.group, None));
    served.map(|served| served.repository).chain(own).collect()
}

pub(crate) fn digest_of(repository: &Repository) -> String {
    muster_backup::short_digest(repository.password.expose())
}

fn verb_of(prepared: &Prepared, node: &NodeName) -> Verb {
    let action = prepared.plan.actions().iter().find(|action| action.node == *node && !action.extra);
    action.map_or(Verb::Keep, |action| action.verb)
}

fn lacks_preparation(prepared: &Prepared, node: &DesiredNode, repositories: &[Repository]) -> bool {
    let verb = verb_of(prepared, &node.name);
    match prepared.replies.get(&node.name) {
        _ if matches!(verb, Verb::Create | Verb::Replace) => true,
        Some(Ok(reply)) => match status_of(reply) {
            Some(status) if verb == Verb::Keep => !status.is_prepared(),
            Some(status) => {
                !repositories.iter().all(|repository| status.report.prepared.contains(&repository.digest()))
            }
            None => verb != Verb::Keep,
        },
        _ => verb != Verb::Keep,
    }
}

fn describe(target: &BackupTarget<'_>, node: &DesiredNode, record: &BackupRecord, forgets: bool) -> String {
    let mut parts = Vec::new();
    if let Some(server) = target.server(&node.name) {
        let groups: Vec<&str> = target.groups().map(GroupName::as_str).collect();
        parts.push(format!(
            "it stores and prunes the backups of {} in {}, and can read them",
            groups.join(", "),
            server.folder
        ));
    }
    let keys: Vec<&str> = node.backed_up().map(String::as_str).collect();
    if !keys.is_empty() {
        let repository = target.repository(&node.group, None);
        parts.push(format!("it backs up {} to {} at {}", keys.join(", "), repository.place, target.settings.schedule));
        if let Access::Sftp { user, public_key, .. } = &repository.access {
            parts.push(format!("{user} there must accept the key {public_key}"));
        }
        if server_of(&repository).is_some_and(|server| !record.host_keys.contains_key(&server)) {
            parts.push("the host key that the server has now is pinned".to_owned());
        }
    }
    parts.extend(forgets.then(|| "a repository that is missing is created anew".to_owned()));
    parts.join("; ")
}

/// For a node whose configuration loses its backups.
fn ending(prepared: &Prepared, node: &NodeName) -> Option<ResourceChange> {
    let applied = prepared.edits.of(node)?.edit.applied.as_ref()?;
    let ends = verb_of(prepared, node) == Verb::Configure && applied.file(SETTINGS_FILE).is_some();
    let reason = "it makes and stores no further backups; the existing ones stay";
    let change = ResourceChange::new(ResourceVerb::Remove, ResourceKind::Backup, "schedule", reason);
    ends.then(|| change.on(node).with_risk(Risk::INTERRUPTS_WORK))
}

/// One warning for each reason.
fn uncovered(prepared: &Prepared, target: Option<&BackupTarget<'_>>) -> Vec<String> {
    let mut by_reason: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for node in prepared.desired.iter().filter(|node| target.is_some() || !node.recipes.backups.is_local) {
        let mut add = |key: &str, reason: &str| {
            let reason = if target.is_none() { "the file has no `backup`" } else { reason };
            by_reason.entry(reason.to_owned()).or_default().insert(key.to_owned());
        };
        for (key, reason) in &node.recipes.backups.uncovered {
            add(key, reason);
        }
        let volumes = prepared.observation.records.get(&node.name).map(volumes_of).unwrap_or_default();
        for name in volumes.keys().filter(|name| node.recipes.volumes.iter().all(|volume| volume.name != **name)) {
            add(&format!("{}{name}", Coverage::VOLUME), "the file does not list it under `volumes`");
        }
        if target.is_some_and(|target| target.keeper() == Some(&node.name)) {
            let reason = format!("{} stores the backups itself, and may be lost with them", node.name);
            node.backed_up().filter(|key| !node.recipes.backups.covered[*key]).for_each(|key| add(key, &reason));
        }
    }
    let warning = |(reason, keys)| format!("no backup covers {}: {reason}", Vec::from_iter(keys).join(", "));
    by_reason.into_iter().map(|entry: (String, BTreeSet<String>)| warning(entry)).collect()
}
