//! Finds the existing hosts that a plan takes from a node that it removes, and gives to a new one.

use std::collections::{BTreeMap, BTreeSet};

use muster_plan::{Action, Verb};
use muster_types::{GroupName, NodeName};

use crate::inspect::foreign_data::host_of;
use crate::inspect::preflight::batch_of;
use crate::{EngineConfig, Prepared};

/// For each new node, the one that must leave its host first.
pub(crate) struct Handovers(BTreeMap<NodeName, NodeName>);

impl Handovers {
    pub(crate) fn of(config: &EngineConfig, prepared: &Prepared) -> Self {
        let nodes = |verb| actions(prepared, verb).map(|action| &action.node).collect::<BTreeSet<_>>();
        let (created, removed) = (nodes(Verb::Create), nodes(Verb::Remove));
        let Some(hosts) = config.providers.existing_hosts().filter(|_| !removed.is_empty()) else {
            return Self(BTreeMap::new());
        };

        let new = prepared.desired.iter().filter(|node| created.contains(&node.name) && host_of(node).is_some());
        // If the records cannot be read, the provider refuses to create the node.
        let pairs = new.filter_map(|node| Some((node.name.clone(), hosts.node_on(&batch_of(node, 1)).ok()??)));
        Self(pairs.filter(|(_, former)| removed.contains(former)).collect())
    }

    pub(crate) fn predecessor(&self, node: &NodeName) -> Option<&NodeName> {
        self.0.get(node)
    }

    /// The nodes that are created in a second round: those on such hosts, and new ones that need them.
    pub(crate) fn waiting(&self, prepared: &Prepared) -> Vec<NodeName> {
        let mut groups: BTreeSet<&GroupName> = BTreeSet::new();
        loop {
            let waits = |action: &&Action| {
                self.0.contains_key(&action.node) || action.needs.iter().any(|group| groups.contains(group))
            };
            let waiting: Vec<&Action> = actions(prepared, Verb::Create).filter(waits).collect();
            if waiting.iter().all(|action| groups.contains(&action.group)) {
                return waiting.iter().map(|action| action.node.clone()).collect();
            }
            groups.extend(waiting.iter().map(|action| &action.group));
        }
    }
}

fn actions(prepared: &Prepared, verb: Verb) -> impl Iterator<Item = &Action> {
    prepared.plan.actions().iter().filter(move |action| action.verb == verb && !action.extra)
}
