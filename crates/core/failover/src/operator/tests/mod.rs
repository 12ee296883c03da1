//! Builds a small cluster for the tables of the operator's decisions.

mod changes;
mod voters;
mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use super::{RecordedNode, Survey};
use crate::{
    Assignment, Catalog, Definition, InstanceStatus, Kind, LEASE_MS, NodeEntry, NodeStatus, PORT, Service, State,
    VoterId, Voters,
};

const SERIAL: u64 = 7;
const NODES: &str = "a b c d e";

/// What makes the cluster of a row differ from a healthy one.
type Change = fn(&mut Cluster);

struct Cluster {
    catalog: Catalog,
    answers: BTreeMap<String, NodeStatus>,
    nodes: Vec<RecordedNode>,
    confirmed_off: BTreeSet<String>,
}

impl Cluster {
    /// Five nodes that answer. `a`, `b` and `c` vote, `a` leads, and `db` runs on `a`.
    fn with(change: Change) -> Self {
        let address = IpAddr::from(Ipv4Addr::new(192, 0, 2, 1));
        let members = set("a b c").into_iter().map(|name| VoterId { machine: name.clone(), name, disk: 1 }).collect();
        let voters = Voters::first(members, LEASE_MS);
        let catalog = Catalog { serial: SERIAL, port: PORT, voters, nodes: BTreeMap::new(), services: BTreeMap::new() };
        let mut cluster = Self { catalog, answers: BTreeMap::new(), nodes: Vec::new(), confirmed_off: BTreeSet::new() };

        for name in set(NODES) {
            let entry = NodeEntry { address, drained: false, off: false, revoked: BTreeSet::new() };
            cluster.catalog.nodes.insert(name.clone(), entry);
            let mut answer = NodeStatus { disk: 1, serial: SERIAL, is_leader: name == "a", ..NodeStatus::default() };
            answer.table.serial = SERIAL;
            cluster.answers.insert(name.clone(), answer);
            cluster.nodes.push(RecordedNode {
                machine: Some(name.clone()),
                name,
                address: Some(address),
                is_drained: false,
                is_ready: true,
                is_stopped: false,
            });
        }
        cluster.run("db", "a");
        change(&mut cluster);
        cluster
    }

    fn survey(&self) -> Survey<'_> {
        let Self { catalog, answers, nodes, confirmed_off } = self;
        Survey { catalog: Some(catalog), answers, nodes, confirmed_off }
    }

    /// Adds a service that all nodes may run, and that is ready on this one.
    fn run(&mut self, name: &str, node: &str) {
        let service = Service { allowed: set(NODES), from_file: true, ..Service::new(program("old"), 1) };
        self.catalog.services.insert(name.to_owned(), service);
        let assignment =
            Assignment { node: node.to_owned(), incarnation: 1, token: 1, ready: true, reason: String::new() };
        for answer in self.answers.values_mut() {
            answer.table.assigned.insert(name.to_owned(), assignment.clone());
        }
        let instance = InstanceStatus { state: State::Running, fence: 1, revision: 1, failures: 0, cleanup_ms: 0 };
        self.answer(node).instances.insert(name.to_owned(), instance);
    }

    /// Takes a service off its node. The voters find no other one.
    fn unassign(&mut self, name: &str) {
        for answer in self.answers.values_mut() {
            answer.instances.remove(name);
            answer.table.assigned.remove(name);
            answer.table.unassigned.insert(name.to_owned(), "no node".to_owned());
        }
    }

    fn fail(&mut self, name: &str, node: &str) {
        self.answer(node).failures.insert(name.to_owned(), "it has exited".to_owned());
    }

    /// Gives a service a new program, which has yet to prove itself.
    fn begin_update(&mut self, name: &str) {
        let service = self.service(name);
        service.previous = Some(std::mem::replace(&mut service.definition, program("new")));
    }

    fn silence(&mut self, nodes: &str) {
        self.answers.retain(|node, _| !set(nodes).contains(node));
    }

    fn stop(&mut self, nodes: &str) {
        self.silence(nodes);
        for node in set(nodes) {
            self.node(&node).is_stopped = true;
        }
    }

    fn declare_off(&mut self, nodes: &str) {
        self.silence(nodes);
        self.confirmed_off = set(nodes);
    }

    fn answer(&mut self, node: &str) -> &mut NodeStatus {
        self.answers.get_mut(node).unwrap()
    }

    fn node(&mut self, name: &str) -> &mut RecordedNode {
        self.nodes.iter_mut().find(|node| node.name == name).unwrap()
    }

    fn entry(&mut self, node: &str) -> &mut NodeEntry {
        self.catalog.nodes.get_mut(node).unwrap()
    }

    fn service(&mut self, name: &str) -> &mut Service {
        self.catalog.services.get_mut(name).unwrap()
    }
}

fn program(word: &str) -> Definition {
    Definition::new(Kind::Command { words: vec![word.to_owned()] })
}

fn set(words: &str) -> BTreeSet<String> {
    words.split_whitespace().map(str::to_owned).collect()
}

fn joined(words: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    words.into_iter().map(|word| word.as_ref().to_owned()).collect::<Vec<_>>().join(" ")
}
