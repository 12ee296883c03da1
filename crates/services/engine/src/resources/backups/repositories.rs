//! Plans and prepares the repositories, and names the data that no backup covers.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use muster_backup::{Access, Fault, Message, Order, Preparation, Repository, SETTINGS_FILE};
use muster_plan::{ResourceChange, ResourceVerb, Risk, Verb};
use muster_types::{GroupName, NodeName, Phase, ResourceKind, Timestamp};

use super::call::{in_run, status_of};
use super::record::{BackupRecord, KnownRepository, key_of, server_of};
use crate::EngineError;
use crate::compile::{BackupTarget, Coverage, DesiredNode};
use crate::inspect::observe::volumes_of;
use crate::planning::prepared::Prepared;
use crate::resources::orders::{Execution, Orders, Round, Stage};
use crate::resources::resource::{PlanInputs, ResourcePlan};
use crate::run::Run;

const ENTRY: &str = "repository";

/// The nodes to prepare, the keeper first.
struct Preparations(Vec<NodeName>);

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
        plan.orders = Some(Box::new(Preparations(nodes)));
    }
    plan
}

/// According to the plan.
pub(super) fn needs_preparation(changes: &[ResourceChange], node: &NodeName) -> bool {
    changes.iter().any(|it| it.kind == ResourceKind::Backup && it.name == ENTRY && it.node.as_ref() == Some(node))
}

/// Those that it stores, and its own.
fn repositories_of(target: &BackupTarget<'_>, node: &DesiredNode) -> Vec<Repository> {
    let served = target.server(&node.name).into_iter().flat_map(|server| server.repositories);
    let own = node.backed_up().next().map(|_| target.repository(&node.group, None));
    served.map(|served| served.repository).chain(own).collect()
}

fn digest_of(repository: &Repository) -> String {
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

#[async_trait]
impl Orders for Preparations {
    /// One node after the other, since several may share a new repository. A failure does not take back the run's changes.
    async fn apply(&self, stage: Stage, execution: &Execution<'_>) -> Result<(), EngineError> {
        if stage != Stage::AfterNodes || !matches!(execution.orders.round, Round::Only | Round::Last(_)) {
            return Ok(());
        }
        let (run, cluster) = (execution.run, execution.run.desired_state.cluster());
        let (target, policy) = (run.desired_state.backup_target(), &run.config.policy);
        let nodes = self.0.iter().filter_map(|name| execution.desired.iter().find(|node| node.name == *name));
        let nodes: Vec<&DesiredNode> = nodes.collect();
        run.hold.check()?;
        BackupRecord::update(run.config, cluster, |record| {
            record.failures.retain(|node, _| !policy.asks_for(node));
            for node in nodes.iter().filter(|_| policy.backups.forgets_repositories) {
                for repository in target.iter().flat_map(|target| repositories_of(target, node)) {
                    record.repositories.remove(&key_of(&repository, &node.name));
                }
            }
        })?;

        let Some(target) = target else { return Ok(()) };
        let records = run.config.store.nodes(cluster).await.map_err(EngineError::store("read the cluster's nodes"))?;
        for node in nodes {
            if !records.iter().any(|record| record.name == node.name && record.phase == Phase::Ready) {
                continue;
            }
            if let Err(fault) = prepare(run, &target, node, Occasion::Setup).await? {
                let fault = Fault { cause: run.emitter.redactor.cleaned(&fault.cause), ..fault };
                run.emitter.warn(Some(&node.name), format!("its backups are not set up: {fault}")).await;
                BackupRecord::update(run.config, cluster, |record| {
                    record.failures.insert(node.name.clone(), fault.clone());
                })?;
            }
        }
        Ok(())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    Setup,
    /// No repository is created.
    Restore,
}

/// Has a node open its repositories, and records them.
pub(super) async fn prepare(
    run: &Run<'_>,
    target: &BackupTarget<'_>,
    node: &DesiredNode,
    occasion: Occasion,
) -> Result<Result<(), Fault>, EngineError> {
    let cluster = run.desired_state.cluster();
    let (record, repositories) = (BackupRecord::read(run.config, cluster)?, repositories_of(target, node));
    let id_of =
        |it: &Repository| Some((it.group.clone(), record.repositories.get(&key_of(it, &node.name))?.id.clone()));
    let server = repositories.iter().find_map(server_of);
    let groups = target.groups().filter(|group| repositories.iter().any(|it| it.group == group.as_str()));
    // A node that can only add backups manages no keys, and never sees the user's password.
    let manages_keys = !repositories.iter().all(Repository::is_append_only);
    let order = Order::Prepare(Preparation {
        user_password: if manages_keys { target.user_password() } else { muster_types::Redacted::new(String::new()) },
        former_passwords: groups
            .filter(|_| manages_keys)
            .map(|it| (it.to_string(), target.former_passwords(it)))
            .collect(),
        known: repositories.iter().filter_map(id_of).collect(),
        may_create: occasion == Occasion::Setup,
        host_key: server.as_ref().and_then(|server| record.host_keys.get(server)).cloned(),
    });

    run.hold.check()?;
    let phase = if occasion == Occasion::Setup { Phase::Ready } else { Phase::Configuring };
    let (messages, result) = in_run(run, &node.name, phase, &order).await;
    let since = Timestamp::now();
    BackupRecord::update(run.config, cluster, |record| {
        for message in &messages {
            let Message::Prepared { group, id, host_key } = message else { continue };
            for repository in repositories.iter().filter(|repository| repository.group == *group) {
                let new = KnownRepository { id: id.clone(), since, password: String::new() };
                let known = record.repositories.entry(key_of(repository, &node.name)).or_insert(new);
                known.password = digest_of(repository);
            }
            if let Some((server, key)) = server.clone().zip(host_key.clone()) {
                record.host_keys.entry(server).or_insert(key);
            }
        }
    })?;
    Ok(result)
}
