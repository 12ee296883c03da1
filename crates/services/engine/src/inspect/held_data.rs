//! Determines from the records which data the nodes hold; see `docs/decisions/0085-declared-data.md`. Pure.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::data::DataState;
use muster_api::{MOUNTS_PART, MountState, StatusReply, VolumeMount};
use muster_plan::{Plan, ResourceChange, ResourceVerb, Verb};
use muster_provider::MachineState;
use muster_store::NodeRecord;
use muster_types::{DataClaim, DataKind, DataStage, GroupName, NodeName, ResourceKind};
use serde::Deserialize as _;

use crate::agents::link::Replies;
use crate::compile::{DeclaredData, DesiredNode};
use crate::inspect::observe::Observation;
use crate::stored::{self, Applied};

/// The recorded claims, and those that follow from the node's configuration.
pub(crate) fn claims_of(record: &NodeRecord, declared: &[DeclaredData]) -> BTreeMap<String, DataClaim> {
    let mut claims = record.data.claims.clone();
    for data in declared.iter().filter(|data| is_configured_with(record, data)) {
        claims.insert(data.key.clone(), DataClaim { kind: data.kind, stage: DataStage::Complete });
    }
    claims
}

/// The claim that makes the data the recipe's own. Copies that were left without their recipe are recorded as unique
/// or disposable, and replication could overwrite them.
pub(crate) fn own_claim(claims: &BTreeMap<String, DataClaim>, data: &DeclaredData) -> Option<DataClaim> {
    let may_differ = |claim: &DataClaim| claim.kind != DataKind::Replicated && data.kind == DataKind::Replicated;
    claims.get(&data.key).copied().filter(|claim| !may_differ(claim))
}

/// The groups to which a recipe returns while each node still has its copy of the replicated data. They start together,
/// as after a stop: the first node may have the oldest copy, and has no quorum alone. So do groups whose hosts
/// have all been reinstalled, if copies have survived.
pub(crate) fn resuming_groups(desired: &[DesiredNode], observation: &Observation, plan: &Plan) -> BTreeSet<GroupName> {
    let has_copy = |node: &DesiredNode, data: &DeclaredData| {
        let Some(record) = observation.records.get(&node.name) else { return false };
        let Some(claim) = record.data.claims.get(&data.key) else { return false };
        let is_found = || {
            let mut changes = plan.changes().iter().filter(|change| change.node.as_ref() == Some(&node.name));
            changes.any(|change| change.kind == ResourceKind::Data && change.name == data.key)
        };
        // An interrupted run has claimed it already.
        claim.stage == DataStage::Complete
            && !is_configured_with(record, data)
            && (claim.kind == DataKind::Replicated || is_found())
    };

    let mut groups: BTreeSet<GroupName> = desired.iter().map(|node| node.group.clone()).collect();
    for node in desired {
        let replicated: Vec<_> =
            node.recipes.data.iter().filter(|data| data.kind == DataKind::Replicated && !data.is_of_group()).collect();
        if replicated.is_empty() || !replicated.iter().all(|data| has_copy(node, data)) {
            groups.remove(&node.group);
        }
    }
    for action in plan.actions().iter().filter(|action| matches!(action.verb, Verb::Create | Verb::Replace)) {
        groups.remove(&action.group);
    }
    for node in desired {
        let mut replicated = node.recipes.data.iter().filter(|data| data.kind == DataKind::Replicated);
        let mut peers = observation.records.values().filter(|record| record.group == node.group);
        if replicated.any(|data| has_survived(plan.changes(), &node.name, &data.key))
            && peers.all(|record| !has_machine(record, observation) || record.document_hash.is_none())
        {
            groups.insert(node.group.clone());
        }
    }
    groups
}

/// Whether the plan has found the recorded disk of this data on a host that it sets up anew.
pub(crate) fn has_survived(changes: &[ResourceChange], node: &NodeName, key: &str) -> bool {
    let mut added =
        changes.iter().filter(|change| (change.verb, change.kind) == (ResourceVerb::Add, ResourceKind::Data));
    added.any(|change| change.name == key && change.node.as_ref() == Some(node))
}

/// The cause and the remedy, if a node lacks its data or one of its volumes.
pub(crate) fn missing_data(reply: &StatusReply) -> Option<(String, String)> {
    if let Some(problem) = reply.data().and_then(|report| report.problems.into_iter().next()) {
        return Some((problem.cause, problem.remedy));
    }
    let mounts = Vec::<VolumeMount>::deserialize(reply.parts.get(MOUNTS_PART)?).ok()?;
    let VolumeMount { volume, path, .. } = mounts.into_iter().find(|mount| mount.state == MountState::Unmounted)?;
    Some((
        format!("its volume {volume} is not mounted at {path}"),
        format!(
            "check its disks with `muster volume ls`, then run `muster volume mount {volume} {path} --node {}`",
            reply.node
        ),
    ))
}

/// The keys of the data that an agent misses.
pub(crate) fn absent_data(reply: &StatusReply) -> BTreeSet<String> {
    let problems = reply.data().into_iter().flat_map(|report| report.problems);
    problems.filter(|problem| problem.state != DataState::Unknown).map(|problem| problem.key).collect()
}

/// One of these nodes that has a copy of the node's replicated data, according to its agent.
pub(crate) fn intact_replica<'a>(
    record: &NodeRecord,
    key: &str,
    mut members: impl Iterator<Item = &'a NodeName>,
    replies: &Replies,
) -> Option<&'a NodeName> {
    record.data.claims.get(key).filter(|claim| claim.kind == DataKind::Replicated)?;
    let has_copy = |reply: &StatusReply| {
        let is_declared = reply.data().is_some_and(|report| report.declared.iter().any(|data| data.key == key));
        is_declared && !absent_data(reply).contains(key)
    };
    members.find(|node| **node != record.name && replies.get(*node).is_some_and(|it| it.as_ref().is_ok_and(has_copy)))
}

/// Adds the way back from a backup to the remedy for missing data.
pub(crate) fn with_offer(remedy: &str, node: &NodeName, offers: bool) -> String {
    if offers { format!("{remedy}; if it is lost, run `muster up --restore {node}`") } else { remedy.to_owned() }
}

/// The nodes of the record's group.
pub(crate) fn members_of<'a>(
    record: &'a NodeRecord,
    observation: &'a Observation,
) -> impl Iterator<Item = &'a NodeName> {
    observation.records.values().filter(|other| other.group == record.group).map(|other| &other.name)
}

/// A recipe gains files over time, and shares single ones with other recipes, so the majority decides.
fn is_configured_with(record: &NodeRecord, data: &DeclaredData) -> bool {
    if data.files.is_empty() && record.document.is_some() {
        return false;
    }
    // An adopted node reports only the hash of its configuration.
    let Applied::Known(document) = stored::applied(record) else { return record.document_hash.is_some() };
    data.files.iter().filter(|path| document.has_path(path)).count() * 2 > data.files.len()
}

/// Whether its machine has disappeared without an order.
pub(crate) fn is_lost(record: &NodeRecord, observation: &Observation) -> bool {
    let is_ordered = observation
        .intents
        .iter()
        .any(|intent| intent.node == record.name && intent.action == muster_store::IntentAction::Remove);
    record.machine.is_some() && !is_ordered && !has_machine(record, observation)
}

/// The nodes with lost machines to which the plan gives new ones.
pub(crate) fn recreated(observation: &Observation, plan: &Plan) -> BTreeSet<NodeName> {
    let new = plan.actions().iter().filter(|action| matches!(action.verb, Verb::Create | Verb::Replace));
    let records = new.filter_map(|action| observation.records.get(&action.node));
    records.filter(|record| is_lost(record, observation)).map(|record| record.name.clone()).collect()
}

fn has_machine(record: &NodeRecord, observation: &Observation) -> bool {
    observation.machine(&record.name).is_some_and(|machine| machine.state != MachineState::Removing)
}

/// The other nodes of the group whose machines have this data.
pub(crate) fn replicas<'a>(
    key: &str,
    record: &NodeRecord,
    declared: &[DeclaredData],
    observation: &'a Observation,
) -> Vec<&'a NodeRecord> {
    let peers = observation.records.values().filter(|other| other.group == record.group && other.name != record.name);
    let has_data = |other: &NodeRecord| {
        claims_of(other, declared).get(key).is_some_and(|claim| claim.stage == DataStage::Complete)
    };
    peers.filter(|other| has_machine(other, observation) && has_data(other)).collect()
}

/// The keys of the recipes' data that no other machine has.
pub(crate) fn only_copies(record: &NodeRecord, declared: &[DeclaredData], observation: &Observation) -> Vec<String> {
    let mut claims = claims_of(record, declared);
    claims.retain(|key, claim| {
        claim.stage == DataStage::Complete
            && match claim.kind {
                DataKind::Unique => true,
                DataKind::Replicated => replicas(key, record, declared, observation).is_empty(),
                DataKind::Disposable => false,
            }
    });
    claims.into_keys().collect()
}
