//! Plans what happens to the data that recipes declare: foreign data in its place, lost copies, and its protection.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use muster_plan::{Action, ResourceChange, ResourceVerb, Verb};
use muster_provider::MachineState;
use muster_store::NodeRecord;
use muster_types::{DataKind, NodeName, ResourceKind, fold_names};

use crate::agents::script::Access;
use crate::compile::{DeclaredData, DesiredNode, HookKind};
use crate::inspect::foreign_data::{find, host_of, places, unclaimed};
use crate::inspect::held_data::{claims_of, has_survived, is_lost, only_copies, own_claim, replicas};
use crate::inspect::observe::Observation;
use crate::inspect::protection::{is_protected, left_data, lifting, protected_without_record};
use crate::planning::extent::Extent;
use crate::planning::handovers::Handovers;
use crate::planning::prepared::Prepared;
use crate::providers::vpn::INVITED;
use crate::{DesiredState, EngineConfig, EngineError};

pub(in crate::resources) const LOST: &str = "the machine with its only copy is gone, and a new one starts without it";

pub(in crate::resources) struct Found {
    pub(super) foreign: Vec<ForeignData>,
    /// The entries for the data that hosts keep although they are set up anew.
    pub(super) survivors: Vec<ResourceChange>,
}

impl Found {
    /// Whether data of a lost machine, which no working one has, is really gone.
    fn is_gone(&self, record: &NodeRecord, key: &str, observation: &Observation) -> bool {
        let is_replicated = record.data.claims.get(key).is_some_and(|claim| claim.kind == DataKind::Replicated);
        let mut peers = observation.records.values().filter(|other| other.group == record.group);
        if is_replicated && peers.any(|peer| has_survived(&self.survivors, &peer.name, key)) {
            return false;
        }
        match record.data.identity.places.get(key) {
            Some(places) => !places.is_empty() && !has_survived(&self.survivors, &record.name, key),
            // What is in its place needs consent anyway.
            None => !self.foreign.iter().any(|data| data.node == record.name && data.key == key),
        }
    }
}

/// What a node already has in a place that a recipe declares.
pub(in crate::resources) struct ForeignData {
    node: NodeName,
    key: String,
    found: String,
    is_disposable: bool,
    /// The hash of the places that depend on variables.
    places: Option<String>,
}

impl ForeignData {
    /// `predecessor`: the node that leaves the same host in this run. Its disposable data needs no consent.
    fn entry(&self, predecessor: Option<&NodeRecord>) -> ResourceChange {
        let Self { node, key, found, is_disposable, places } = self;
        let entry = |reason| ResourceChange::new(ResourceVerb::Update, ResourceKind::Data, key, reason);
        let has_claimed = |record: &&NodeRecord| {
            record.data.claims.contains_key(key) && record.data.places.get(key) == places.as_ref()
        };
        match predecessor.filter(|_| *is_disposable).filter(has_claimed) {
            Some(former) => entry(format!("it takes over what {} leaves on the host: {found}", former.name)).on(node),
            None => entry(format!("the recipe may change or delete what is already there: {found}"))
                .destroying_data_of(node),
        }
    }
}

pub(super) async fn observe(
    config: &EngineConfig,
    desired_state: &dyn DesiredState,
    prepared: &Prepared,
) -> Vec<ForeignData> {
    let with_data = prepared.desired.iter().filter(|node| !node.recipes.data.is_empty());
    let with_data: BTreeMap<&NodeName, &DesiredNode> = with_data.map(|node| (&node.name, node)).collect();
    let mut searches = Vec::new();
    for action in prepared.plan.actions().iter().filter(|action| is_changed(action)) {
        searches.extend(with_data.get(&action.node).map(|node| foreign(config, desired_state, prepared, action, node)));
    }
    join_all(searches).await.into_iter().flatten().collect()
}

fn is_changed(action: &Action) -> bool {
    !action.extra && action.verb != Verb::Keep && !action.follows
}

pub(super) fn plan(
    config: &EngineConfig,
    prepared: &Prepared,
    found: &Found,
) -> Result<Vec<ResourceChange>, EngineError> {
    let Prepared { plan, desired, observation, .. } = prepared;
    let nodes: BTreeMap<&NodeName, &DesiredNode> = desired.iter().map(|node| (&node.name, node)).collect();
    let groups: BTreeMap<_, _> = desired.iter().map(|node| (&node.group, node)).collect();
    let mut changes = lifted_protections(config, prepared);
    changes.extend(unrecorded_losses(prepared));
    changes.extend(found.survivors.iter().cloned());
    for action in plan.actions().iter().filter(|action| is_changed(action)) {
        let Some(of_group) = groups.get(&action.group) else { continue };
        let declared = &of_group.recipes.data;
        let (node, record) = (nodes.get(&action.node), observation.records.get(&action.node));
        match record {
            Some(record) if is_lost(record, observation) && node.is_some_and(|node| is_protected(record, node)) => {
                changes.extend(
                    only_copies(record, declared, observation)
                        .into_iter()
                        .filter(|key| found.is_gone(record, key, observation))
                        .map(|key| lost(ResourceKind::Data, key, &record.name)),
                );
            }
            Some(record) if action.verb.is_destructive() => {
                require_running_replica(record, declared, observation)?;
                changes.extend(protected_only_by_claims(record, of_group));
            }
            Some(record) if config.policy.accepts_data && config.policy.asks_for(&record.name) => {
                changes.extend(record.data.identity.places.keys().map(|key| accepted(key, &record.name)));
            }
            _ => {}
        }
    }
    let handovers = Handovers::of(config, prepared);
    for data in found.foreign.iter().filter(|data| !has_survived(&found.survivors, &data.node, &data.key)) {
        let predecessor = handovers.predecessor(&data.node).and_then(|node| observation.records.get(node));
        changes.push(data.entry(predecessor));
    }
    Ok(changes)
}

fn accepted(key: &str, node: &NodeName) -> ResourceChange {
    let reason = "what is in its place counts as this data from now on";
    ResourceChange::new(ResourceVerb::Update, ResourceKind::Data, key, reason).on(node)
}

/// The planner reads protection from records, which a lost state lacks.
fn unrecorded_losses(prepared: &Prepared) -> Vec<ResourceChange> {
    let protected = protected_without_record(&prepared.observation, &prepared.replies);
    let leaving = prepared.plan.actions().iter().filter(|action| action.verb.is_destructive() && !action.extra);
    let entry = |action: &Action| {
        let reason = "the state has no record of its machine, which may hold protected data";
        ResourceChange::new(ResourceVerb::Remove, ResourceKind::Data, "*", reason).destroying_data_of(&action.node)
    };
    leaving.filter(|action| protected.contains(&action.node)).map(entry).collect()
}

/// Only `up` lifts a protection: repairs are not reviewed, and `scale` is asked for something else.
fn lifted_protections(config: &EngineConfig, prepared: &Prepared) -> Vec<ResourceChange> {
    if prepared.overrides.extent != Extent::Everything {
        return Vec::new();
    }
    let is_kept = |name: &&NodeName| prepared.observation.records.get(*name).is_some_and(|record| record.keep);
    let names = prepared.desired.iter().filter(|node| node.recipes.lifts_protection).map(|node| &node.name);
    names.filter(|name| config.policy.asks_for(name)).filter(is_kept).map(lifting).collect()
}

/// The planner knows only `keep`, which a record with claims may lack.
fn protected_only_by_claims(record: &NodeRecord, of_group: &DesiredNode) -> Vec<ResourceChange> {
    if record.keep || of_group.keep || record.machine.is_none() || !is_protected(record, of_group) {
        return Vec::new();
    }
    let entry = |key| {
        let reason = "its recipe has left the group, but the data is still on the machine";
        ResourceChange::new(ResourceVerb::Remove, ResourceKind::Data, key, reason).destroying_data_of(&record.name)
    };
    left_data(record, of_group).into_iter().map(entry).collect()
}

pub(in crate::resources) fn lost(kind: ResourceKind, name: String, node: &NodeName) -> ResourceChange {
    ResourceChange::new(ResourceVerb::Remove, kind, name, LOST).destroying_data_of(node)
}

/// The node that stopped last has the newest data, and stopped nodes cannot forget a member.
fn require_running_replica(
    record: &NodeRecord,
    declared: &[DeclaredData],
    observation: &Observation,
) -> Result<(), EngineError> {
    let is_stopped = |other: &&NodeRecord| {
        observation
            .machine(&other.name)
            .is_some_and(|machine| matches!(machine.state, MachineState::Stopped | MachineState::Paused))
    };
    for data in declared.iter().filter(|data| data.kind == DataKind::Replicated) {
        let others = replicas(&data.key, record, declared, observation);
        if observation.machine(&record.name).is_some() && !others.is_empty() && others.iter().all(is_stopped) {
            let others = fold_names(others.iter().map(|other| other.name.as_str()));
            return Err(EngineError::DataAtRisk {
                message: format!(
                    "{} may have the newest copy of {}, since the other nodes with it are stopped: {others}",
                    record.name, data.key
                ),
                hint: "run `muster start` first, so that all copies are the same".to_owned(),
            });
        }
    }
    Ok(())
}

/// A machine that does not answer now is examined by the run, before it is configured.
async fn foreign(
    config: &EngineConfig,
    desired_state: &dyn DesiredState,
    prepared: &Prepared,
    action: &Action,
    node: &DesiredNode,
) -> Vec<ForeignData> {
    let Prepared { observation, replies, known, .. } = prepared;
    let is_new = matches!(action.verb, Verb::Create | Verb::Replace);
    let stays =
        |record: &&NodeRecord| !is_new || record.machine_hash == node.machine_hash && !is_lost(record, observation);
    let record = observation.records.get(&node.name).filter(stays);
    let claims = record.map(|record| claims_of(record, &node.recipes.data)).unwrap_or_default();
    let is_used = !is_new && record.is_some_and(|record| record.document_hash.is_some() || node.provider == INVITED);
    let address = observation.machine(&node.name).and_then(|machine| machine.addresses.first());
    let address = address.filter(|_| is_used && matches!(replies.get(&node.name), Some(Ok(_))));
    let link = address.map(|address| config.links.node(&node.name, *address));
    let access = match (&link, config.providers.existing_hosts().zip(host_of(node))) {
        (Some(link), _) => Access::Agent(&**link),
        (None, Some((hosts, host))) => Access::Login(hosts, host),
        (None, None) => return Vec::new(),
    };
    let hooks = desired_state.hooks(&node.name, HookKind::FindData, &known.members).unwrap_or_default();
    let mut all = Vec::new();
    for (data, hook) in node.recipes.data.iter().zip(&hooks).filter(|(data, _)| !data.is_of_group()) {
        let recorded = record.and_then(|record| record.data.places.get(&data.key));
        let (places, is_disposable) = (places(hook), data.kind == DataKind::Disposable);
        let Some(hook) = unclaimed(hook, own_claim(&claims, data).is_some(), recorded) else { continue };
        let Ok(found) = find(access, &hook).await else { break };
        all.extend(found.map(|found| ForeignData {
            node: node.name.clone(),
            key: data.key.clone(),
            found,
            is_disposable,
            places,
        }));
    }
    all
}
