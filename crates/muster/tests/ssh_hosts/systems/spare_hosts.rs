//! `doctor --hosts`, and tests of recipes on hosts.

use std::time::Duration;

use muster_testkit::Imitation;

use super::{DISK_FOR_NFS, SLURM, imitation, typed, with_config};
use crate::lab::{Lab, assert_says};

/// Its unit deletes the work when it stops.
const FRAGILE: &str = r#"
name: fragile
description: A test.
files:
  /etc/systemd/system/fragile.service:
    content: "[Service]\nExecStart=sleep infinity\nExecStop=rm -f /run/work\n[Install]\nWantedBy=multi-user.target\n"
units: { fragile: }
test:
  work_start: { on: node-1, command: touch /run/work }
  work_verify: { on: node-1, command: rm /run/work, timeout: 3s }
"#;

#[test]
#[ignore = "soak long"]
fn hosts_are_examined_and_tested_only_if_they_are_named_and_free() {
    let lab = with_config(Lab::used(1));
    let password = lab.hosts.password();
    assert_says(&lab.muster("doctor --hosts a1").success(), &["debian-12", "root's rights were not tried"]);
    let report = lab.muster("doctor --hosts admin@a1,root@a1 --json").exits(1).json();
    assert_eq!((&report["hosts"][0]["is_free"], &report["hosts"][1]["verdict"]), (&true.into(), &"bad".into()));

    lab.sandbox.write("recipes/fragile/recipe.yaml", FRAGILE);
    let test = "recipe test fragile --only units --hosts a1 --allow-destroy";
    assert_says(&lab.muster(&format!("{test} a2 --yes")), &["may overwrite software and data on a1"]);
    let tested = typed(&lab, password, &format!("{test} a1")).exits(1);
    assert_says(&tested, &["systemctl restart fragile.service", "rm /run/work", "host a1"]);
    assert!(!tested.stdout.contains(password) && !tested.stdout.contains("nginx"), "{tested}");

    lab.describe_used("hosts: [a1]");
    lab.muster("up").success();
    assert_says(&typed(&lab, password, &format!("{test} a1")).exits(1), &["it belongs to one"]);
}

fn survives_restarts(recipe: &str, count: u8, packages: &[&str], unit: &str) {
    let mut lab = imitation(Imitation::Ubuntu2404, count, packages);
    lab.sandbox.set_variable("MUSTER_SUDO_PASSWORD", lab.hosts.password().to_owned());
    lab.hosts.run("a1", DISK_FOR_NFS);
    let hosts = format!("n[1-{count}]");
    let test =
        lab.sandbox.start(&["recipe", "test", recipe, "--only=units", "--hosts", &hosts, "--allow-destroy", &hosts]);
    assert_says(&test.wait_within(Duration::from_mins(20)).success(), &[&format!("systemctl restart {unit}.service")]);
    for host in ["a1", "a2"] {
        assert_eq!(lab.hosts.run(host, "grep ' fuse[. ]' /proc/mounts; pgrep -af 'sshf[s]|internal-sft[p]'; true"), "");
    }
}

#[test]
#[ignore = "soak systems"]
fn baseline_survives_restarts() {
    survives_restarts("baseline", 2, &[], "muster-baseline");
}

#[test]
#[ignore = "soak systems"]
fn slurm_survives_restarts() {
    survives_restarts("slurm", 4, &[SLURM], "slurm-shares");
}

const OF_NFS_AND_MONITORING: [&str; 2] = [
    "bindfs,libnfs-utils,nfs-common,nfs-ganesha,nfs-ganesha-vfs,sshfs",
    "curl,openssl,prometheus,prometheus-alertmanager,prometheus-node-exporter,python3-aiosmtpd",
];

#[test]
#[ignore = "soak systems"]
fn nfs_survives_restarts() {
    survives_restarts("nfs", 3, &OF_NFS_AND_MONITORING, "nfs-share");
}

#[test]
#[ignore = "soak systems"]
fn monitoring_survives_restarts() {
    survives_restarts("monitoring", 3, &OF_NFS_AND_MONITORING, "prometheus");
}
