//! Plans the moves of nodes to other groups, and recognises edits that were probably meant as such. Pure.

use std::collections::{BTreeMap, BTreeSet};

use muster_plan::{Action, ResourceChange, ResourceVerb, Verb};
use muster_store::NodeRecord;
use muster_types::{DataKind, GroupName, NodeName, ResourceKind, fold};

use crate::inspect::observe::Observation;
use crate::{DesiredState, Overrides, Prepared};

/// The former group of each node that the file puts into another one.
pub(crate) struct Moves(BTreeMap<NodeName, GroupName>);

impl Moves {
    /// Gives the observed records their new groups, so that the rest of the plan sees only those.
    pub(crate) fn apply(desired_state: &dyn DesiredState, observation: &mut Observation) -> Self {
        let mut former = BTreeMap::new();
        for record in observation.records.values_mut() {
            if let Some(group) = desired_state.group_of(&record.name).filter(|group| *group != record.group) {
                former.insert(record.name.clone(), std::mem::replace(&mut record.group, group));
            }
        }
        Self(former)
    }

    pub(crate) fn contains(&self, node: &NodeName) -> bool {
        self.0.contains_key(node)
    }

    /// A renamed group keeps the nodes that it has, whatever size is recorded under either name.
    pub(crate) fn overrides(&self, observation: &Observation, requested: &Overrides) -> Overrides {
        let mut cluster = observation.cluster.clone();
        if let Some(cluster) = &mut cluster {
            for (node, former) in &self.0 {
                cluster.scaled.remove(former);
                cluster.scaled.remove(&observation.records[node].group);
            }
        }
        Overrides::of(cluster.as_ref(), requested)
    }

    pub(crate) fn changes(&self, prepared: &Prepared) -> Vec<ResourceChange> {
        let records = &prepared.observation.records;
        let mut changes = Vec::new();
        let mut grouped: BTreeMap<String, Vec<NodeName>> = BTreeMap::new();
        for node in &prepared.desired {
            let Some(former) = self.0.get(&node.name) else { continue };
            grouped.entry(format!("from group {former} to {}", node.group)).or_default().push(node.name.clone());

            for data in node.recipes.data.iter().filter(|data| data.kind == DataKind::Replicated) {
                let has_copy = |record: &NodeRecord| record.data.claims.contains_key(&data.key);
                let is_other_peer = |other: &NodeRecord| {
                    let was_peer = self.0.get(&other.name).unwrap_or(&other.group) == former;
                    has_copy(other) && was_peer != (other.group == node.group)
                };
                if has_copy(&records[&node.name]) && records.values().any(is_other_peer) {
                    let reason = "its copy gets other peers, whose replication may overwrite it";
                    let change = ResourceChange::new(ResourceVerb::Update, ResourceKind::Data, &data.key, reason);
                    changes.push(change.destroying_data_of(&node.name));
                }
            }
        }
        for (reason, nodes) in grouped {
            changes.push(ResourceChange::new(ResourceVerb::Update, ResourceKind::Node, fold(&nodes), reason));
        }
        changes
    }
}

/// Names the keys with which a plan would keep the machines that it removes.
pub(crate) fn hints(desired_state: &dyn DesiredState, prepared: &Prepared) -> BTreeSet<String> {
    let Prepared { plan, desired, observation, .. } = prepared;
    let hosts = desired_state.reading().hosts;
    let is_new = |group: &GroupName| observation.records.values().all(|record| record.group != *group);
    let is_lost = |action: &&Action| action.verb.is_destructive() && action.machine.is_some() && !action.extra;

    let mut hints = BTreeSet::new();
    for action in plan.actions().iter().filter(is_lost) {
        let old = &action.node;
        let prefix = old.group();
        let is_prefix_unused = desired.iter().all(|node| node.name.group() != prefix);
        let place = observation.cluster.as_ref().and_then(|cluster| cluster.reading.hosts.get(old));
        let successors = desired.iter().filter(|node| node.name != *old && hosts.get(&node.name) == place);
        for group in successors.map(|node| &node.group).collect::<BTreeSet<_>>() {
            if is_prefix_unused && (is_new(group) || *group == action.group && place.is_none()) {
                hints.insert(format!(
                    "if group {group} is the former {prefix}, give it `node_prefix: {prefix}` to keep its machines and data"
                ));
            } else if let Some(place) = place {
                hints.insert(format!(
                    "{place} is the host of {old}; give it `node: {old}` in group {group} to keep that node and its data"
                ));
            }
        }
        if action.verb == Verb::Replace && prepared.moves.contains(old) {
            hints.insert(format!("{old} does not keep its machine in group {}: {}", action.group, action.reason));
        }
    }
    hints
}
