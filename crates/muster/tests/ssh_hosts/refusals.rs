//! Hosts that cannot be had: all are named at once, and none is changed.

use muster_testkit::{Sandbox, SshHosts, scenarios};

use crate::lab::{Lab, TRACES, assert_says};

scenarios! {
    "refusals.scenarios.md":
    a_sandbox_copy_needs_a_name_of_its_own,
    mistakes_in_the_variables_of_slurm_have_a_remedy,
}

#[test]
fn hosts_of_another_cluster_are_left_to_it() {
    let hosts = SshHosts::with_program(3, &crate::program());
    let _inside = hosts.enter();
    let sandbox = Sandbox::new(crate::program());
    let file = |name: &str, more: &str| {
        let config = hosts.config().display().to_string();
        format!("cluster: {name}\nssh: {{ config: {config} }}\ngroups: {{ web: {{ hosts: [a1, a2{more}] }} }}\n")
    };
    sandbox.write("first.yaml", &file("first", ""));
    sandbox.write("second.yaml", &file("second", ", a3, 'plain@a3:22', a9"));
    sandbox.muster(&["up", "--yes", "first.yaml"]).success();
    let refused = sandbox.muster(&["up", "--yes", "second.yaml"]);
    assert_ne!(refused.code, 0, "{refused}");
    for words in [
        "4 of 5 hosts cannot be used",
        "a1: already web-1 of cluster first",
        "a2: already web-2 of cluster first",
        "plain@a3:22: `sudo` requires a password",
        "a9: unknown host name",
    ] {
        assert!(refused.stderr.contains(words), "{words}: {refused}");
    }
    assert_eq!(hosts.run("a3", "ls /var/lib | grep muster; true"), "");
    sandbox.muster(&["status", "-c", "first"]).success();

    // Whoever has lost a cluster frees its hosts by hand.
    hosts.run("a1", "sh /var/lib/muster-host/remove");
    assert_eq!(hosts.run("a1", "ls -d /var/lib/muster* /usr/local/lib/muster 2>/dev/null; pgrep -a muster; true"), "");
    sandbox.muster(&["down", "first", "--yes"]).success();
}

#[test]
fn two_hosts_with_one_address_are_refused() {
    let lab = Lab::on(SshHosts::new(1, 0));
    lab.describe("hosts: [a1, 10.91.0.11]");
    assert_says(&lab.muster("up").exits(1), &["10.91.0.11: has the address 10.91.0.11, like a1"]);
    assert_eq!(lab.hosts.run("a1", TRACES), "");
}

#[test]
fn a_file_that_does_not_fit_its_hosts_changes_none_of_them() {
    let lab = Lab::on(SshHosts::new(3, 0));
    lab.replace_program("a1", "uname", "echo riscv64");
    lab.hosts.run("a2", "rm /usr/bin/apt-get; echo 'PRETTY_NAME=\"Rocky Linux 9\"' >/etc/os-release");
    lab.describe("hosts: [a1, a2, a3], cloud_init: { packages: [htop, bash] }");
    let expected = [
        "2 of 3 hosts cannot be used",
        "/muster-riscv64 is missing",
        "a2: packages can only be installed with apt, dnf or yum (Rocky Linux 9: htop)",
    ];
    assert_says(&lab.muster("up").exits(1), &expected);
    assert_eq!(lab.hosts.run("a3", TRACES), "");
}

#[test]
fn a_node_of_another_provider_is_left_to_it() {
    let lab = Lab::new(1);
    lab.hosts.run("a1", "mkdir /var/lib/muster; echo theirs >/var/lib/muster/bootstrap.json");
    lab.describe("hosts: [a1]");
    assert_says(&lab.muster("up").exits(1), &["a1: already a node of a cluster of another provider"]);
    assert_eq!(lab.hosts.run("a1", "cat /var/lib/muster/bootstrap.json"), "theirs\n");
}

#[test]
#[ignore = "soak long"]
fn recipes_follow_the_system_of_a_host() {
    let lab = Lab::on(SshHosts::new(1, 0));
    lab.hosts.run("a1", "rm /etc/os-release; printf 'ID=rocky\nVERSION_ID=\"9.4\"\n' >/etc/os-release");
    lab.describe("hosts: [a1], recipe: galera");
    assert_says(&lab.muster("up --yes").exits(65), &["web-1: the recipe galera does not work on rocky-9.4"]);
    lab.describe("hosts: [a1], recipe: slurm/head");
    let expected = ["the recipe slurm is untested on rocky-9.4", "/etc/my.cnf.d/70-slurm.cnf", "SlurmUser=root"];
    assert_says(&lab.muster("plan --diff").success(), &expected);
    assert_eq!(lab.hosts.run("a1", TRACES), "");
}

#[test]
#[ignore = "soak long"]
fn a_volume_that_its_node_refuses_stops_up_and_is_named_by_plan_and_drift() {
    let lab = Lab::new(1);
    lab.describe("hosts: [a1]");
    lab.muster("up").success();

    // The host seems to have LVM, and no disks.
    lab.hosts.run("a1", "mkdir -p /run/systemd/system");
    for name in ["modprobe", "lvm", "udevadm"] {
        lab.replace_program("a1", name, "true");
    }
    lab.replace_program("a1", "systemd-detect-virt", "false");
    let empty = r#"[ "$1" = --noheadings ] || echo '{"report":[{"pv":[],"lv":[]}],"blockdevices":[]}'"#;
    for name in ["pvs", "lvs", "lsblk"] {
        lab.replace_program("a1", name, empty);
    }

    let volumes = "volumes: { scans: { node: web-1, mount: /scans, disks: /dev/missing } }";
    lab.describe_with(volumes, "", "hosts: [a1], files: { /etc/edited: text }");
    for command in ["plan --json", "drift --json"] {
        let document = lab.muster(command).success().json();
        let refusal = document["refusal"].as_str().unwrap_or_default();
        assert!(refusal.contains("volume scans") && refusal.contains("/dev/missing"), "{document}");
    }
    assert_says(&lab.muster("up --yes").exits(1), &["nothing was changed", "/dev/missing"]);
    lab.hosts.run("a1", "test ! -e /etc/edited && rmdir /run/systemd/system");
}
