//! Decides what happens to services before planned work on their nodes, and in which order they stop.

use std::collections::BTreeSet;

use super::Survey;
use crate::{Catalog, State, Table, base_name};

/// The services on the nodes that are to be vacated.
#[derive(Debug)]
pub struct Evacuation {
    pub departures: Vec<Departure>,
}

#[derive(Debug)]
pub struct Departure {
    pub service: String,
    pub node: String,
    /// Whether another node can run it.
    pub moves: bool,
    is_running: bool,
}

impl Survey<'_> {
    /// Drains these nodes in a catalog, besides those that a user has drained. Takes back what earlier steps have drained or paused.
    pub fn vacating(self, mut catalog: Catalog, nodes: &BTreeSet<String>) -> Catalog {
        let in_service = self.in_service();
        for (name, entry) in &mut catalog.nodes {
            entry.drained = nodes.contains(name) || !in_service.contains(name);
        }
        catalog.end_pauses();
        catalog
    }

    /// The nodes that a command has taken out of service for one of its steps.
    pub fn vacated_nodes(self) -> Vec<String> {
        let is_drained = |name: &String| self.catalog.and_then(|it| it.nodes.get(name)).is_some_and(|it| it.drained);
        self.in_service().into_iter().filter(is_drained).collect()
    }

    /// `after` is the catalog in which these nodes are vacated.
    pub fn evacuation(self, after: &Catalog, nodes: &BTreeSet<String>) -> Evacuation {
        let table = self.table();
        let mut departures = Vec::new();
        for (service, assignment) in table.assigned.iter().filter(|(_, found)| nodes.contains(&found.node)) {
            let instance = self.answers.get(&assignment.node).and_then(|answer| answer.instances.get(service));
            departures.push(Departure {
                service: service.clone(),
                node: assignment.node.clone(),
                moves: self.has_node(after, &table, service),
                is_running: instance.is_some_and(|found| found.state == State::Running),
            });
        }
        Evacuation { departures }
    }

    /// Whether a service can start by this catalog, as far as that can be told without trying.
    pub fn has_node(self, catalog: &Catalog, table: &Table, name: &str) -> bool {
        let group: Vec<_> = catalog.group_of(name).filter(|(other, _)| catalog.stopped_by(other).is_none()).collect();
        let fits = |node: &String| {
            let mut there = table.assigned.iter().filter(|(_, found)| found.node == *node);
            self.answers.contains_key(node)
                && group.iter().all(|(_, service)| service.allowed.contains(node))
                && !there.any(|(other, _)| group.iter().any(|(own, _)| catalog.are_apart(own, other)))
        };
        let mut after = catalog.services.get(name).into_iter().flat_map(|service| &service.definition.rules.after);
        catalog.stopped_by(name).is_none()
            && catalog.nodes.iter().any(|(node, entry)| !entry.drained && !entry.off && fits(node))
            && after.all(|other| catalog.entries_of(other).any(|entry| self.has_node(catalog, table, entry)))
    }

    /// The nodes that have an address, and that no user has drained.
    fn in_service(self) -> BTreeSet<String> {
        let nodes = self.nodes.iter().filter(|node| node.address.is_some() && !node.is_drained);
        nodes.map(|node| node.name.clone()).collect()
    }
}

impl Evacuation {
    /// The services whose stops the command has to order. An agent orders only those on its own node.
    pub fn paused_first(&self) -> BTreeSet<String> {
        let nodes: BTreeSet<&String> = self.departures.iter().map(|it| &it.node).collect();
        self.services(|_| nodes.len() > 1)
    }

    /// The running services that start on other nodes.
    pub fn restarting(&self) -> BTreeSet<String> {
        self.services(|it| it.is_running && it.moves)
    }

    /// The running services that stay stopped until their nodes are back.
    pub fn interrupted(&self) -> BTreeSet<String> {
        self.services(|it| it.is_running && !it.moves)
    }

    /// Whether a service moves that has no copies, so that its failure to start has to stop the work.
    pub fn moves_single_service(&self) -> bool {
        self.departures.iter().any(|it| it.moves && base_name(&it.service) == it.service)
    }

    fn services(&self, is_meant: impl Fn(&Departure) -> bool) -> BTreeSet<String> {
        self.departures.iter().filter(|it| is_meant(it)).map(|it| it.service.clone()).collect()
    }
}

impl Catalog {
    /// Pauses those of these services that none of the others needs, and returns them.
    pub fn pause_unneeded(&mut self, names: &BTreeSet<String>) -> BTreeSet<String> {
        let rules = names.iter().filter_map(|name| Some(&self.services.get(name)?.definition.rules));
        let needed: BTreeSet<String> = rules.flat_map(|rules| rules.after.iter().chain(&rules.with)).cloned().collect();
        let next: BTreeSet<String> = names.iter().filter(|name| !needed.contains(base_name(name))).cloned().collect();
        for (_, service) in self.services.iter_mut().filter(|(name, it)| next.contains(*name) && !it.stopped) {
            (service.stopped, service.paused) = (true, true);
        }
        next
    }

    /// Starts the services that a command has stopped for one of its steps.
    pub fn end_pauses(&mut self) {
        for service in self.services.values_mut() {
            service.stopped &= !std::mem::take(&mut service.paused);
        }
    }
}
