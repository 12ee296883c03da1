//! Defines a service as an operator describes it: what runs, and by which rules it is placed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

pub const SERVICES_MAX: usize = 256;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    pub program: Program,
    pub rules: Rules,
    /// The port on which Prometheus can scrape it.
    pub metrics_port: Option<u16>,
    pub balancer: Option<Balancer>,
}

/// What runs. A change restarts the service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    pub kind: Kind,
    /// Default: root.
    pub user: Option<String>,
    pub cwd: Option<String>,
    pub env: BTreeMap<String, String>,
    /// Environment variables with the names of secrets. Only nodes that may run the service get the values.
    pub secrets: BTreeMap<String, String>,
    pub open_files_max: Option<u64>,
    pub memory_bytes_max: Option<u64>,
    /// The floating address.
    pub address: Option<Ipv4Addr>,
    pub check: Option<Check>,
    pub check_interval_ms: u64,
    pub start_timeout_ms: u64,
    pub stop_timeout_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// Stays in the foreground.
    Command {
        words: Vec<String>,
    },
    /// Writes its process id to a file: the given one, or the one for which `PIDFILE` stands in its words.
    Daemon {
        words: Vec<String>,
        pid_file: Option<String>,
    },
    Unit {
        name: String,
    },
    /// `agent` is `PROVIDER:TYPE`.
    Ocf {
        agent: String,
        params: BTreeMap<String, String>,
    },
    Container {
        image: String,
        words: Vec<String>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Check {
    Port(u16),
    Command(String),
}

/// Where and when it runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules {
    /// A node set.
    pub nodes: String,
    /// Words that the tag `capabilities` of a node must contain.
    pub capabilities: Vec<String>,
    /// Free memory that a node needs to get the service.
    pub memory_bytes: u64,
    /// Starts only while these services are running.
    pub after: Vec<String>,
    /// Runs on the node of this service.
    pub with: Option<String>,
    /// Never runs on a node with one of these.
    pub apart: Vec<String>,
    /// Services with a higher priority choose their nodes first.
    pub priority: i64,
    /// Restarts on the same node before it moves.
    pub restarts: u32,
}

/// A configuration file of `HAProxy` that follows the service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Balancer {
    /// A node set: the load balancers.
    pub nodes: String,
    pub listen: u16,
    /// The port of the service.
    pub port: u16,
    pub file: String,
    /// A shell command that runs after the file has changed.
    pub reload: Option<String>,
}

impl Definition {
    /// A service with default settings, which may run on all nodes.
    pub fn new(kind: Kind) -> Self {
        let program = Program {
            kind,
            user: None,
            cwd: None,
            env: BTreeMap::new(),
            secrets: BTreeMap::new(),
            open_files_max: None,
            memory_bytes_max: None,
            address: None,
            check: None,
            check_interval_ms: 2000,
            start_timeout_ms: 60_000,
            stop_timeout_ms: 10_000,
        };
        let rules = Rules {
            nodes: "*".to_owned(),
            capabilities: Vec::new(),
            memory_bytes: 0,
            after: Vec::new(),
            with: None,
            apart: Vec::new(),
            priority: 0,
            restarts: 3,
        };
        Self { program, rules, metrics_port: None, balancer: None }
    }
}

impl Kind {
    /// A daemon if it has a pid file, else a command in the foreground.
    pub fn of_command(words: Vec<String>, pid_file: Option<String>) -> Self {
        if pid_file.is_some() || words.iter().any(|word| word.contains("PIDFILE")) {
            Self::Daemon { words, pid_file }
        } else {
            Self::Command { words }
        }
    }

    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Command { .. } => "command",
            Self::Daemon { .. } => "daemon",
            Self::Unit { .. } => "unit",
            Self::Ocf { .. } => "ocf",
            Self::Container { .. } => "container",
        }
    }
}

/// Names become parts of file names and host names.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_plain = name.chars().all(|letter| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '_'));
    if is_plain && name.len() <= 63 && name.starts_with(|letter: char| letter.is_ascii_alphanumeric()) {
        return Ok(());
    }
    Err(format!("`{name}` is not a valid name of a service: use up to 63 letters, digits, `-` and `_`"))
}

/// Finds rules that cannot be met. Returns the service and a message for each.
pub fn check_together(all: &BTreeMap<&str, &Definition>) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for (name, definition) in all {
        let Rules { after, with, apart, .. } = &definition.rules;
        let mut report = |message: String| found.push(((*name).to_owned(), message));
        for other in after.iter().chain(with).chain(apart).filter(|other| !all.contains_key(other.as_str())) {
            report(format!("`{name}` refers to `{other}`, which is not a service"));
        }
        if waits_for_itself(name, all) {
            report(format!("`{name}` depends on itself through `after` and `with`"));
            continue;
        }
        let root = |name| root_of(name, |name| all.get(name)?.rules.with.as_deref());
        for other in apart.iter().filter(|other| root(other) == root(name)) {
            report(format!("`{name}` must run both with and apart from `{other}`"));
        }
        for (other, theirs) in all.iter().filter(|(other, _)| *other < name) {
            if let Some(address) = definition.program.address.filter(|own| theirs.program.address == Some(*own)) {
                report(format!("`{name}` and `{other}` have the same address {address}"));
            }
            if matches!(definition.program.kind, Kind::Unit { .. }) && definition.program.kind == theirs.program.kind {
                report(format!("`{name}` and `{other}` have the same unit"));
            }
        }
    }
    if let Some(name) = all.keys().nth(SERVICES_MAX) {
        found.push(((*name).to_owned(), format!("a cluster can have at most {SERVICES_MAX} services")));
    }
    found
}

/// The service at the end of a chain of `with`, which chooses the node for all of them.
pub(crate) fn root_of<'a>(name: &'a str, with: impl Fn(&str) -> Option<&'a str>) -> &'a str {
    std::iter::successors(Some(name), |name| with(name)).take(SERVICES_MAX).last().unwrap_or(name)
}

fn waits_for_itself(name: &str, all: &BTreeMap<&str, &Definition>) -> bool {
    let (mut seen, mut open) = (BTreeSet::new(), vec![name]);
    while let Some(next) = open.pop() {
        let needed = all.get(next).into_iter().flat_map(|found| found.rules.after.iter().chain(&found.rules.with));
        open.extend(needed.map(String::as_str).filter(|other| seen.insert(*other)));
    }
    seen.contains(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mistakes(change: impl FnOnce(&mut Definition, &mut Definition)) -> String {
        let mut a = Definition::new(Kind::of_command(vec!["true".to_owned()], None));
        let mut b = a.clone();
        change(&mut a, &mut b);
        let found = check_together(&BTreeMap::from([("a", &a), ("b", &b)]));
        found.into_iter().next().map(|(_, message)| message).unwrap_or_default()
    }

    #[test]
    fn rules_that_cannot_be_met_are_found() {
        assert_eq!(mistakes(|a, _| a.rules.after = vec!["b".to_owned()]), "");
        assert!(mistakes(|a, _| a.rules.after = vec!["c".to_owned()]).contains("not a service"));
        let circle = mistakes(|a, b| (a.rules.after, b.rules.with) = (vec!["b".to_owned()], Some("a".to_owned())));
        assert!(circle.contains("depends on itself"));
        let both = mistakes(|a, b| (a.rules.apart, b.rules.with) = (vec!["b".to_owned()], Some("a".to_owned())));
        assert!(both.contains("with and apart"));
        let address = Some(Ipv4Addr::new(10, 0, 0, 9));
        assert!(mistakes(|a, b| (a.program.address, b.program.address) = (address, address)).contains("same address"));
    }

    #[test]
    fn names_are_safe_in_paths() {
        assert!(check_name("space_0-a").is_ok());
        for bad in ["", "../x", "-a", "a b", "a.b"] {
            assert!(check_name(bad).is_err(), "{bad}");
        }
    }
}
