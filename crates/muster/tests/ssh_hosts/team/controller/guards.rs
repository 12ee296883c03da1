//! What the controller's own SSH access must neither lose nor give away.

use std::time::Duration;

use muster_testkit::wait_for;

use super::site::{CONTROLLER_KEYS, Site};
use crate::lab::{PATIENCE, assert_says};

#[test]
#[ignore = "soak team"]
fn a_firewall_that_shuts_out_the_laptop_is_reverted() {
    let site = Site::new(1);
    let ann = site.person("ann");
    let describe = |network: &str| {
        let rules = format!(
            "flush ruleset; add table inet t; add chain inet t in {{ type filter hook input priority 0; }}; \
             add rule inet t in iif != lo ip saddr != {network} tcp dport 22 tcp flags syn reject;"
        );
        let units = "nftables: { files: [/etc/nftables.conf], on_change: reload }";
        ann.describe(&format!("hosts: [n1], files: {{ /etc/nftables.conf: '{rules}' }}, units: {{ {units} }}"));
    };
    describe("10.0.0.0/8");
    ann.types("muster up; muster state move ssh://n1").success();
    describe("10.91.0.0/24");
    ann.types("muster up").success();

    describe("192.0.2.0/24");
    assert_says(&ann.types("muster up"), &["your computer cannot log in"]);
    wait_for("the revert", 2 * PATIENCE, || (ann.ssh("n1", "true").code == 0).then_some(()));
    assert!(!site.hosts.run("a1", "nft list ruleset").contains("192.0.2.0"));
}

#[test]
#[ignore = "soak team"]
fn a_lost_key_returns_and_a_stored_password_goes_to_its_owners_account() {
    let site = Site::new(2);
    let (ann, bob) = (site.person("ann"), site.person("bob"));
    let describe = |text: &str| {
        for person in [&ann, &bob] {
            let top = "cluster: lab\nssh: { sudo_password: sudo }\nsecrets: { sudo: file:password }";
            let groups = format!("{{ node: {{ hosts: [n1, n2], files: {{ /etc/motd: {text} }} }} }}");
            person.laptop.write("cluster.yaml", &format!("{top}\ngroups: {groups}\n"));
            person.laptop.write("password", &person.password());
        }
    };
    describe("one");
    ann.types("muster up; muster state move ssh://n1; muster up").success();

    site.hosts.run("a2", "sed -i /muster-controller@/d ~ann/.ssh/authorized_keys");
    describe("two");
    ann.runs("muster up --yes; muster up --yes").success();
    assert_eq!(site.hosts.run("a2", CONTROLLER_KEYS), "1\n");

    bob.types("muster context add lab --server ssh://n1").success();
    assert_says(&bob.runs("muster access end ann --yes").exits(64), &["first run `muster up`"]);
    bob.types("muster up").success();
    site.hosts.run("a2", "systemctl stop muster-agent");
    let is_healed = || site.hosts.run("a2", "systemctl is-active muster-agent; true") == "active\n";
    wait_for("the healing of the agent", PATIENCE, || is_healed().then_some(()));

    site.hosts.run("a2", "echo bob:changed | chpasswd; systemctl stop muster-agent");
    let failures =
        || site.hosts.run("a2", "journalctl -q -t sudo | grep -c 'sudo:auth.*authentication failure.*bob'; true");
    wait_for("a refusal", PATIENCE, || (failures() != "0\n").then_some(()));
    std::thread::sleep(Duration::from_secs(20));
    let first = failures();
    std::thread::sleep(Duration::from_secs(45));
    assert_eq!(failures(), first);
}

#[test]
#[ignore = "soak team"]
fn backups_and_their_host_stay_with_those_who_may_have_them() {
    let site = Site::new(2);
    let (ann, bob, eve) = (site.person("ann"), site.person("bob"), site.without_account("eve"));
    site.admit(&eve, "a1", "users");
    site.hosts.run("a2", "useradd -m vault; echo 'vault ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/vault");
    for person in [&ann, &bob] {
        site.authorize(person, "a2", "vault");
        person.describe("hosts: [n1]");
    }
    let place = "sftp://vault@n2/home/vault/muster";
    let schedule = format!("muster state move ssh://n1 --backup-to {place}");
    ann.types(&format!("muster up; {schedule} --operator annie; muster operator add eve --role operate --account eve"))
        .success();

    eve.describe("hosts: [n1, vault@n2]");
    let adding = eve.runs("muster context add lab --server ssh://n1 && muster up --yes");
    assert_says(&adding, &["only for backups or jumps"]);
    site.hosts.run("a2", "! test -e /var/lib/muster-host/claim.json");

    bob.types("muster context add lab --server ssh://n1; muster up").success();
    assert_says(&bob.types(&format!("{schedule} --backup-every 2h")).success(), &["the key that they have had"]);
    let verify = |key: &str| format!("muster --context local state verify {place} --key-file {key}");
    let first_key = "~/.config/muster/lab-backup.key";
    ann.runs(&verify(first_key)).success();

    assert_says(&bob.runs("muster access show annie").success(), &["`muster access end ann` ends it"]);
    assert_says(&bob.types("muster access end ann").success(), &["the key of the scheduled backups", "vault@n2"]);
    assert_says(&bob.runs("muster access rotate --yes").exits(64), &["annie has left", "--key-file NEW_FILE"]);
    bob.types(&format!("{schedule} --key-file ~/new.key")).success();
    bob.runs(&verify("~/new.key")).success();
    assert_says(&ann.runs(&verify(first_key)), &["another key"]);
    bob.runs("muster access rotate --yes").success();
}

#[test]
#[ignore = "soak team"]
fn a_rotation_after_a_theft_suspends_the_backups_that_a_leaver_can_read() {
    let site = Site::new(1);
    let (ann, bob) = (site.person("ann"), site.person("bob"));
    let schedule = "muster state move ssh://n1 --backup-to /srv/backups";
    let backups = || site.hosts.run("a1", "ls /srv/backups");
    ann.describe("hosts: [n1]");
    bob.describe("hosts: [n1]");
    ann.types(&format!("muster up; {schedule}")).success();
    bob.types("muster context add lab --server ssh://n1; muster up; muster access end ann").success();
    let before = backups();

    let report = site.hosts.run("a1", "HOME=/root /usr/local/bin/muster access rotate --stolen --yes --json");
    assert!(report.contains("--key-file NEW_FILE"), "{report}");
    wait_for("the suspension", PATIENCE, || {
        site.hosts.run("a1", "HOME=/root /usr/local/bin/muster state info --json").contains("suspended").then_some(())
    });
    assert_eq!(backups(), before);

    bob.types(&format!("{schedule} --key-file ~/new.key")).success();
    assert_ne!(backups(), before);
    assert!(!bob.runs("muster status --json").success().stdout.contains("suspended"));
}
