//! Records what the machines of a cluster have, through the kernel and without Muster, in a form that can be compared.

mod accounts;
mod files;
mod kernel;
mod machine;
mod software;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::LazyLock;
use std::{fmt, io};

use regex::{Captures, Regex};

pub(crate) use self::files::DATA_FILE;
pub(crate) use self::machine::Machine;

/// The place of facts that belong to no particular node.
pub(crate) const CLUSTER: &str = "cluster";
/// The field with a time or a process id. It only serves to prove that nothing has happened.
const STAMP: &str = "stamp";

static ADDRESS: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"[0-9]+(\.[0-9]+){3}").unwrap());
/// Facts of services that may run on any node.
static MOVABLE: LazyLock<Regex> =
    LazyLock::new(|| crate::anchored(r"process model-movable.*|port tcp 71[0-9][0-9]|address .*"));

type Fields = BTreeMap<&'static str, String>;

/// The facts of one place, keyed by their kind and name, such as `file /etc/motd`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Facts(BTreeMap<String, Fields>);

/// The facts of each node, and those of `CLUSTER`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Snapshot(BTreeMap<String, Facts>);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Difference {
    pub(crate) place: String,
    pub(crate) fact: String,
    pub(crate) kind: DifferenceKind,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DifferenceKind {
    Extra,
    Missing,
    Field { name: &'static str, found: String, expected: String },
}

impl Facts {
    fn add(&mut self, fact: String, fields: impl IntoIterator<Item = (&'static str, String)>) {
        self.0.entry(fact).or_default().extend(fields);
    }
}

impl Snapshot {
    /// Fails if something vanishes while it is read. With the settings of `ssh` for used hosts, it also asks their software.
    pub(crate) fn of(machines: &[Machine], ssh_config: Option<&Path>) -> io::Result<Self> {
        let mut snapshot = Self::default();
        let mut address_names = BTreeMap::new();
        let mut cluster = Facts::default();
        let mut serving = Vec::new();
        for machine in machines {
            let mut facts = Facts::default();
            let names = accounts::read(machine, &mut facts)?;
            files::read(machine, &names, &mut facts)?;
            kernel::read(machine, &names, &mut facts)?;
            if let Some(ssh_config) = ssh_config {
                software::read(machine, ssh_config, &mut facts)?;
            }
            address_names.extend(kernel::read_interfaces(machine, &mut facts)?);
            serving.extend(facts.0.contains_key("port tcp 7100").then_some(machine.node.as_str()));

            for (fact, fields) in facts.0.extract_if(.., |fact, _| MOVABLE.is_match(fact)) {
                let copies = cluster.0.keys().filter(|other| other.starts_with(&fact)).count();
                cluster.add(format!("{fact} #{}", copies + 1), fields);
            }
            snapshot.0.insert(machine.node.clone(), facts);
        }
        snapshot.0.insert(CLUSTER.to_owned(), cluster);
        snapshot.replace_addresses(&address_names);
        snapshot.replace_backends(&serving);
        Ok(snapshot)
    }

    /// Adds the ports of `publish`, which are in the network of this thread.
    pub(crate) fn add_published_ports(&mut self) {
        for port in kernel::listening_ports("/proc/thread-self".as_ref(), "tcp").unwrap() {
            self.cluster().add(format!("published {port}"), []);
        }
    }

    pub(crate) fn add_probe<'a>(&mut self, command: &str, pieces: impl Iterator<Item = &'a str>) {
        let mut pieces: Vec<String> = pieces.map(|piece| piece.split_whitespace().collect()).collect();
        pieces.sort();
        if !pieces.is_empty() {
            self.cluster().add(format!("probe {command}"), [("output", pieces.join(" "))]);
        }
    }

    pub(crate) fn has(&self, place: &str, fact: &str) -> bool {
        self.0.get(place).is_some_and(|facts| facts.0.contains_key(fact))
    }

    pub(crate) fn field(&self, place: &str, fact: &str, name: &str) -> Option<&str> {
        self.0.get(place)?.0.get(fact)?.get(name).map(String::as_str)
    }

    pub(crate) fn differences_from(&self, expected: &Self) -> Vec<Difference> {
        let mut differences = self.changes_since(expected);
        differences.retain(|difference| !matches!(difference.kind, DifferenceKind::Field { name: STAMP, .. }));
        differences
    }

    /// The differences, including files that were written again and processes that were restarted.
    pub(crate) fn changes_since(&self, expected: &Self) -> Vec<Difference> {
        let mut differences = Vec::new();
        for place in all_keys(&self.0, &expected.0) {
            let mut add = |fact: &str, kind| {
                differences.push(Difference { place: place.clone(), fact: fact.to_owned(), kind });
            };
            match (self.0.get(place), expected.0.get(place)) {
                (Some(found), Some(expected)) => {
                    for fact in all_keys(&found.0, &expected.0) {
                        for kind in compare(found.0.get(fact), expected.0.get(fact)) {
                            add(fact, kind);
                        }
                    }
                }
                (Some(_), None) => add("machine", DifferenceKind::Extra),
                (None, _) => add("machine", DifferenceKind::Missing),
            }
        }
        differences
    }

    fn cluster(&mut self) -> &mut Facts {
        self.0.entry(CLUSTER.to_owned()).or_default()
    }

    /// A balancer must name the nodes on which the service listens, whichever these are.
    fn replace_backends(&mut self, serving: &[&str]) {
        let facts = self.0.values_mut().flat_map(|facts| &mut facts.0);
        let files = facts.filter(|(fact, _)| fact.starts_with("file /etc/haproxy/"));
        for content in files.filter_map(|(_, fields)| fields.get_mut("content")) {
            for node in serving {
                *content = content.replace(&format!(" of {node}>"), " of the service>");
            }
        }
    }

    /// Which address a node gets depends on the order of creation. An address that no node has stays as it is.
    pub(crate) fn replace_addresses(&mut self, names: &BTreeMap<String, String>) {
        let name_of = |found: &Captures<'_>| names.get(&found[0]).cloned().unwrap_or_else(|| found[0].to_owned());
        for fields in self.0.values_mut().flat_map(|facts| facts.0.values_mut()) {
            for (_, value) in fields.iter_mut().filter(|(name, _)| matches!(**name, "content" | "addresses")) {
                *value = ADDRESS.replace_all(value, name_of).into_owned();
            }
        }
    }
}

fn all_keys<'a, K: Ord, V>(one: &'a BTreeMap<K, V>, other: &'a BTreeMap<K, V>) -> BTreeSet<&'a K> {
    one.keys().chain(other.keys()).collect()
}

fn compare(found: Option<&Fields>, expected: Option<&Fields>) -> Vec<DifferenceKind> {
    let Some(found) = found else { return vec![DifferenceKind::Missing] };
    let Some(expected) = expected else { return vec![DifferenceKind::Extra] };
    let differing = all_keys(found, expected).into_iter().filter(|name| found.get(*name) != expected.get(*name));
    let value = |fields: &Fields, name: &str| fields.get(name).cloned().unwrap_or_default();
    differing
        .map(|name| DifferenceKind::Field { name, found: value(found, name), expected: value(expected, name) })
        .collect()
}

impl Difference {
    /// Whether the fact lets somebody log in, or gives them rights.
    pub(crate) fn is_access(&self) -> bool {
        ["key ", "password ", "sudo ", "member ", "admitted "].iter().any(|kind| self.fact.starts_with(kind))
    }

    /// Whether one of the others concerns the same fact on the same node.
    pub(crate) fn is_about_one_of(&self, others: &[Self]) -> bool {
        others.iter().any(|other| other.place == self.place && other.fact == self.fact)
    }

    pub(crate) fn details(&self) -> String {
        match &self.kind {
            DifferenceKind::Field { found, expected, .. } => {
                format!("{}: {found:?} instead of {expected:?}", self.place)
            }
            DifferenceKind::Extra | DifferenceKind::Missing => self.place.clone(),
        }
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            DifferenceKind::Extra => write!(f, "extra {}", self.fact),
            DifferenceKind::Missing => write!(f, "missing {}", self.fact),
            DifferenceKind::Field { name, .. } => write!(f, "{name} of {}", self.fact),
        }
    }
}
