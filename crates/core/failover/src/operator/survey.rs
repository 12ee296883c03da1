//! Defines what a command knows about the services of a cluster, and answers questions about their present state.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::{Catalog, NodeEntry, NodeStatus, State, Table, VoterId, Wait};

/// A node as the state of the operator has it.
#[derive(Debug, Clone)]
pub struct RecordedNode {
    pub name: String,
    pub machine: Option<String>,
    pub address: Option<IpAddr>,
    /// A user has drained it.
    pub is_drained: bool,
    pub is_ready: bool,
    /// It was stopped on purpose.
    pub is_stopped: bool,
}

/// The facts from which all decisions are made.
#[derive(Debug, Clone, Copy)]
pub struct Survey<'a> {
    /// The newest catalog that the operator or a node has.
    pub catalog: Option<&'a Catalog>,
    /// The last answer of each node that answers.
    pub answers: &'a BTreeMap<String, NodeStatus>,
    pub nodes: &'a [RecordedNode],
    /// Voters that the user knows to be off for ever.
    pub confirmed_off: &'a BTreeSet<String>,
}

impl<'a> Survey<'a> {
    pub fn serial(self) -> u64 {
        self.catalog.map_or(0, |catalog| catalog.serial)
    }

    /// The newest table that a node has.
    pub fn table(self) -> Table {
        self.answers.values().map(|answer| &answer.table).max_by_key(|table| table.version).cloned().unwrap_or_default()
    }

    /// The answer of a voter, if it still has its disk.
    pub fn answer_of(self, voter: &VoterId) -> Option<&'a NodeStatus> {
        self.answers.get(&voter.name).filter(|answer| answer.disk == voter.disk)
    }

    pub fn has_leader(self) -> bool {
        self.answers.values().any(|answer| answer.is_leader)
    }

    /// The voters that do not answer, if the others are no majority.
    pub fn missing_majority(self) -> Option<Vec<&'a str>> {
        let voters = &self.catalog?.voters;
        let silent = voters.members.iter().filter(|voter| self.answer_of(voter).is_none());
        let missing: Vec<&str> = silent.map(|voter| voter.name.as_str()).collect();
        (voters.members.len() - missing.len() < voters.majority()).then_some(missing)
    }

    /// Whether voters were stopped on purpose, and too few are left.
    pub fn is_switched_off(self) -> bool {
        self.missing_majority().is_some() && self.has_stopped_nodes()
    }

    /// The node on which the current revision of a service is running.
    pub fn running(self, name: &str) -> Option<&'a str> {
        let revision = self.catalog?.services.get(name)?.revision;
        let (node, answer) = self.answers.iter().find(|(node, answer)| {
            let is_assigned = answer.table.assigned.get(name).is_some_and(|it| it.node == **node && it.ready);
            answer.table.serial >= self.serial() && is_assigned
        })?;
        let instance = answer.instances.get(name)?;
        (instance.state == State::Running && instance.revision == revision).then_some(node.as_str())
    }

    /// A reason for which the current revision of a service has failed, and all nodes that give this reason.
    pub fn failure(self, name: &str) -> Option<(&'a str, Vec<&'a str>)> {
        let current = self.answers.iter().filter(|(_, answer)| answer.serial >= self.serial());
        let reason = current.clone().find_map(|(_, answer)| answer.failures.get(name))?;
        let nodes = current.filter(|(_, answer)| answer.failures.get(name) == Some(reason));
        Some((reason.as_str(), nodes.map(|(node, _)| node.as_str()).collect()))
    }

    /// Why voters do not grant the lease of a service yet.
    pub fn held_back(self, name: &str) -> Option<&'a Wait> {
        let connected = self.answers.values().filter(|answer| !answer.is_isolated);
        connected.filter_map(|answer| answer.waits.get(name)).max_by_key(|wait| wait.needs_fencing)
    }

    /// The nodes for the next catalog. `revoked` returns the revoked certificates that the state has for a node.
    pub fn node_entries(self, revoked: impl Fn(&str) -> BTreeSet<String>) -> BTreeMap<String, NodeEntry> {
        let entry = |node: &RecordedNode| {
            let address = node.address?;
            let known = self.catalog.and_then(|catalog| catalog.nodes.get(&node.name));
            let mut revoked = revoked(&node.name);
            // A restored state lacks the later ones.
            revoked.extend(known.into_iter().flat_map(|known| known.revoked.iter().cloned()));
            let off = known.is_some_and(|known| known.off) && !self.answers.contains_key(&node.name);
            Some((node.name.clone(), NodeEntry { address, drained: node.is_drained, off, revoked }))
        };
        self.nodes.iter().filter_map(entry).collect()
    }

    pub(super) fn has_stopped_nodes(self) -> bool {
        self.nodes.iter().any(|node| node.is_stopped)
    }

    pub(super) fn machine_of(self, name: &str) -> Option<&'a str> {
        self.nodes.iter().find(|node| node.name == name)?.machine.as_deref()
    }
}
