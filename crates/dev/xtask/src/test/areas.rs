//! Assigns each test to an area, which decides what is installed for it.

use Area::{Basic, Clouds, Containers, Data, Formats, Gossip, Hosts, Nodes, Tasks, Vms, Web};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Area {
    /// Needs no server, no root and no installation
    Basic,
    /// Sandbox nodes, images, recipes, the controller
    Nodes,
    /// Docker and Podman
    Containers,
    /// QEMU
    Vms,
    /// Existing hosts with sshd
    Hosts,
    /// Test servers of clouds, with machines
    Clouds,
    /// Storage servers
    Data,
    /// Executors and brokers
    Tasks,
    /// Serf's own agent and clients
    Gossip,
    /// The web interface in Chromium
    Web,
    /// File formats, compared with other programs that read them
    Formats,
}

/// Tests by their program, as `cargo nextest list` names it, and the start of their names. A program may end with `*`.
#[derive(Debug)]
pub(super) struct Rule {
    program: &'static str,
    names: &'static [&'static str],
    pub(super) area: Area,
    pub(super) needs_root: bool,
}

const ALL: &[&str] = &[""];

/// The last rule that matches a test applies.
const RULES: &[Rule] = &[user(Basic, "*", ALL), user(Nodes, "muster::*", ALL)];

const fn user(area: Area, program: &'static str, names: &'static [&'static str]) -> Rule {
    Rule { program, names, area, needs_root: false }
}

const fn root(area: Area, program: &'static str, names: &'static [&'static str]) -> Rule {
    Rule { program, names, area, needs_root: true }
}

pub(super) fn area_of(program: &str, name: &str) -> Area {
    let matches = |rule: &&Rule| {
        rule.program.strip_suffix('*').map_or(rule.program == program, |start| program.starts_with(start))
            && rule.names.iter().any(|start| name.starts_with(start))
    };
    RULES.iter().rfind(matches).map_or(Basic, |rule| rule.area)
}

/// A filterset of nextest for the tests whose rule is wanted.
pub(super) fn filter(is_wanted: impl Fn(&Rule) -> bool) -> String {
    RULES.iter().fold("none()".to_owned(), |earlier, rule| {
        let operator = if is_wanted(rule) { '+' } else { '-' };
        format!("({earlier} {operator} (binary_id({}) & test(/^({})/)))", rule.program, rule.names.join("|"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_tests_are_basic_unless_they_run_the_program() {
        assert_eq!(area_of("muster-new", "tests::new"), Basic);
        assert_eq!(area_of("muster::bin/muster", "tests::new"), Basic);
        assert_eq!(area_of("muster::new", "new"), Nodes);
    }

    #[test]
    fn the_last_matching_rule_applies() {
        assert_eq!(area_of("muster::ec2", "clusters::new"), Clouds);
        assert_eq!(area_of("muster::ec2", "simulated::new"), Basic);
    }
}
