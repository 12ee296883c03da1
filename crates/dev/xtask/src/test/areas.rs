//! Assigns each test to an area, which decides what is installed for it.

use Area::{Basic, Clouds, Containers, Data, Formats, Gossip, Hosts, Metal, Nodes, Tasks, Vms, Web};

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
    /// Network boot and BMCs
    Metal,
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
const RULES: &[Rule] = &[
    user(Basic, "*", ALL),
    user(Nodes, "muster::*", ALL),
    user(Basic, "muster::bin/*", ALL),
    user(Basic, "muster::failures", &["cluster_file::", "codes::"]),
    user(Basic, "muster::occopus_commands", &["import::", "links::", "table::"]),
    root(Nodes, "muster::local", &["plain::", "systemd::", "two_providers::"]),
    root(
        Nodes,
        "muster-agent",
        &[
            "exec::tests::start::a_user_is",
            "exec::tests::start::the_terminal_of_another",
            "apply::steps::tests::",
            "apply::tests::day_two::access_from_an_earlier",
            "apply::tests::removal::lines_modes_and_settings",
        ],
    ),
    root(Nodes, "muster-provider-local", &["node::shared_folders::tests::a_folder_is_created"]),
    root(Nodes, "muster-sys", &["session::tests::a_user_has"]),
    root(Nodes, "muster-testkit", &["network::", "traces::tests::a_namespace"]),
    user(Nodes, "muster-store-sql", &["tests::power::", "tests::postgres::"]),
    user(Nodes, "muster-queue-sql", &["tests::on_postgres::"]),
    user(Nodes, "muster-transport::mysql", &["logins_are"]),
    root(Containers, "muster::docker", ALL),
    user(Vms, "muster::local", &["qemu::"]),
    user(Vms, "muster-provider-qemu", &["kvm::tests::the_test_guest"]),
    root(Metal, "muster::metal", ALL),
    root(Metal, "muster-provider-metal", &["tests::"]),
    root(Metal, "muster-bmc::bmc", &["rack::"]),
    root(Metal, "muster-netboot::netboot", &["served::"]),
    root(Hosts, "muster::ssh_hosts", ALL),
    root(Hosts, "muster::vpn", ALL),
    user(Basic, "muster::edits", ALL),
    root(Hosts, "muster::edits", &["intranet::", "random::", "recipes::", "rollouts::", "sequences::"]),
    root(
        Nodes,
        "muster::services",
        &["partial::", "operation::two_nodes", "shutdown::a_reboot", "types::the_parts", "types::units_that"],
    ),
    root(Hosts, "muster::services", &["sirikata::"]),
    root(Hosts, "muster-ssh::*", ALL),
    root(Clouds, "muster::ec2", ALL),
    user(Basic, "muster::ec2", &["credentials::", "simulated::"]),
    root(Clouds, "muster::openstack", ALL),
    user(Basic, "muster::openstack", &["crashes::", "credentials::", "variations::"]),
    root(Clouds, "muster::plugins", ALL),
    user(Basic, "muster::plugins", &["failures::", "simulated::"]),
    root(Vms, "muster::plugins", &["libvirt::"]),
    user(Data, "muster::data", ALL),
    root(
        Data,
        "muster::data",
        &[
            "access::as_root",
            "dataavenue::",
            "answers::data_avenue",
            "sweep::",
            "systems::sftp",
            "systems::a_full_disk",
        ],
    ),
    root(Tasks, "muster::cqueue", ALL),
    root(Tasks, "muster-broker", &["tests::"]),
    root(
        Tasks,
        "muster-executor",
        &["tests::a_container", "tests::a_run_that_exceeds_its_memory", "tests::processes_of_a_killed"],
    ),
    user(Gossip, "muster::serf", ALL),
    root(Gossip, "muster::serf", &["soak::"]),
    user(Gossip, "muster-serf::agent", ALL),
    user(Web, "muster::controller", &["web::"]),
    user(Formats, "muster-inventory::inventory", &["ansible::"]),
    user(Formats, "muster-occopus::pipeline", ALL),
    user(Formats, "muster-types::clustershell", ALL),
];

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
