//! Defines a service as an operator describes it: what runs, and by which rules it is placed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

/// By default, a service has failed when its check has failed this many times in a row.
pub const CHECK_FAILURES: u32 = 3;

pub const SERVICES_MAX: usize = 256;
/// The time that systemd or a container engine gets to kill processes.
pub(crate) const KILL_MS: u64 = 5000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    pub program: Program,
    pub rules: Rules,
    /// The port on which Prometheus can scrape it.
    pub metrics_port: Option<u16>,
    pub balancer: Option<Balancer>,
    /// The catalog has an entry for each copy: `NAME@NUMBER`, or `NAME@NODE` for `All`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instances: Option<Instances>,
    /// How long it must run after an update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watch_ms: Option<u64>,
    /// Whether a node that does not confirm its stop must be powered off before it starts elsewhere.
    #[serde(default, skip_serializing_if = "is_default")]
    pub power_fencing: bool,
    /// Files and folders of its nodes that it follows, besides those that its program names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Instances {
    Count(usize),
    /// One on each of its nodes.
    All,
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
    #[serde(default, skip_serializing_if = "is_default")]
    pub options: Options,
}

/// Settings of a program that agents of protocol 0 would ignore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Options {
    /// As in `SIGINT`.
    pub stop_signal: Option<String>,
    pub stop_command: Option<String>,
    pub check_url: Option<String>,
    pub check_timeout_ms: Option<u64>,
    /// Failed checks in a row after which the service has failed.
    pub check_failures: Option<u32>,
    /// Of a container: `SOURCE:TARGET[:OPTIONS]`.
    pub volumes: Vec<String>,
    /// Counts the edits of the files that the service follows, so that each is an update of its program.
    #[serde(skip_serializing_if = "is_default")]
    pub files_revision: u64,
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
    /// The longest wait for the connections of load balancers before a stop. A floating address cannot be withdrawn from them.
    pub fn withdrawal_ms(&self) -> u64 {
        if self.balancer.is_some() && self.program.address.is_none() { self.program.stop_timeout_ms } else { 0 }
    }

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
            options: Options::default(),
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
        Self {
            program,
            rules,
            metrics_port: None,
            balancer: None,
            instances: None,
            watch_ms: None,
            power_fencing: false,
            files: Vec::new(),
        }
    }

    /// Whether packages and people can start it by themselves, although it must not run twice.
    pub fn can_start_unleased(&self) -> bool {
        self.instances.is_none() && matches!(self.program.kind, Kind::Unit { .. } | Kind::Ocf { .. })
    }

    /// Whether nodes tell the voters that it is stopped on them. For others, the end of the lease is proof enough.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.instances.is_none() && (self.power_fencing || self.program.cleanup_ms() > 0)
    }
}

impl Program {
    /// The longest time that it takes to stop it by force.
    pub fn cleanup_ms(&self) -> u64 {
        match self.kind {
            Kind::Command { .. } | Kind::Daemon { .. } => 0,
            Kind::Container { .. } => KILL_MS,
            Kind::Unit { .. } => self.stop_timeout_ms.max(KILL_MS),
            Kind::Ocf { .. } => self.stop_timeout_ms,
        }
    }

    pub fn has_check(&self) -> bool {
        self.check.is_some() || self.options.check_url.is_some()
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The name of a service in the file, without the suffix of a copy.
pub fn base_name(name: &str) -> &str {
    name.split_once('@').map_or(name, |(base, _)| base)
}

/// Replaces a placeholder where it is a whole word, and not a shell variable that is read or assigned.
pub fn replace_placeholder(text: &str, placeholder: &str, mut value: impl FnMut() -> String) -> String {
    let is_letter = |letter: char| letter.is_alphanumeric() || letter == '_';
    let (mut replaced, mut copied) = (String::new(), 0);
    for (at, _) in text.match_indices(placeholder) {
        let (before, after) = (&text[..at], &text[at + placeholder.len()..]);
        let is_variable = before.ends_with('$') || before.ends_with("${") || after.starts_with('=');
        if !is_variable && !before.ends_with(is_letter) && !after.starts_with(is_letter) {
            replaced.extend([&text[copied..at], &value()]);
            copied = at + placeholder.len();
        }
    }
    replaced + &text[copied..]
}

impl Kind {
    /// A daemon if it has a pid file, else a command in the foreground.
    pub fn of_command(words: Vec<String>, pid_file: Option<String>) -> Self {
        if pid_file.is_some() || words.iter().any(|word| replace_placeholder(word, "PIDFILE", String::new) != *word) {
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
        if definition.instances.is_some()
            && (with.is_some() || definition.program.address.is_some() || definition.power_fencing)
        {
            report(format!("`{name}` has `instances`, so it cannot have `with`, `address` or `fencing`"));
        }
        if let Some(other) = with.as_deref().filter(|other| all.get(other).is_some_and(|it| it.instances.is_some())) {
            report(format!("`{name}` cannot run with `{other}`, which has `instances`"));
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
    fn placeholders_are_whole_words() {
        let replaced = |text| replace_placeholder(text, "FQDN", || "a.example".to_owned());
        assert_eq!(replaced("FQDN --url=http://FQDN:80/"), "a.example --url=http://a.example:80/");
        for kept in ["MY_FQDN", "FQDNS", "FQDN=x; echo $FQDN ${FQDN}"] {
            assert_eq!(replaced(kept), kept);
        }
        assert_eq!(Kind::of_command(vec!["run $NO_PIDFILE".to_owned()], None).as_str(), "command");
    }

    #[test]
    fn names_are_safe_in_paths() {
        assert!(check_name("space_0-a").is_ok());
        for bad in ["", "../x", "-a", "a b", "a.b"] {
            assert!(check_name(bad).is_err(), "{bad}");
        }
    }
}
