//! First runs and edits that take the owner's log-in or `sudo` away.

use crate::lab::{Lab, TRACES, assert_says};

const SHORT_TRIAL: &str = "rollout: { confirm_within: 5s }";
/// It refuses connections at once, which saves the time limits for a silent host.
const CLOSED: &str = "table inet closed { chain input { type filter hook input priority 0; tcp dport 22 tcp flags syn reject with tcp reset; }; }";

#[test]
fn a_first_run_that_ends_the_log_in_is_reverted_and_reaches_no_other_host() {
    let lab = Lab::new(2);
    let describe = |path: &str| {
        lab.describe(&format!("hosts: [admin@a1, admin@a2], files: {{ /etc/first: ours, {path}: nothing }}"));
    };
    // sshd reads this file at each log-in.
    describe("/etc/ssh/authorized");
    let failed = lab.muster("up --yes");
    assert!(failed.code != 0, "{failed}");
    for host in ["admin@a1", "admin@a2"] {
        assert!(lab.try_on(host, "sudo -n test ! -e /etc/first"), "{host}: {failed}");
    }
    // Whichever host is ready first gets the document.
    let texts = ["no new connection could confirm", "has returned to what it had", "the same change has failed on"];
    assert_says(&failed, &texts);

    describe("/etc/second");
    lab.muster("up --yes").success();
    lab.muster("plan --detailed-exitcode").success();
    assert_eq!(lab.hosts.run("a1", "cat /etc/first"), lab.hosts.run("a2", "cat /etc/first"));
}

#[test]
fn a_first_firewall_is_out_of_force_after_its_revert_and_down_works() {
    let lab = Lab::used(1);
    lab.hosts.run("a1", "systemctl disable --now nftables; nft add table inet theirs");
    let state = || lab.ask("nft list ruleset; systemctl is-enabled nftables; cat /etc/nftables.conf");
    let before = state();

    let files = format!("files: {{ /etc/nftables.conf: \"flush ruleset\\n{CLOSED}\\n\" }}");
    let failed =
        lab.up_with(&format!("{SHORT_TRIAL}, {files}, units: {{ nftables: {{ files: [/etc/nftables.conf] }} }}"));
    assert!(failed.code != 0, "{failed}");
    assert_eq!(state(), before, "{failed}");
    assert!(lab.try_on("a1", "true"));

    lab.muster("down --yes").success();
    assert_eq!(lab.hosts.run("a1", TRACES), "");
}

#[test]
fn a_first_firewall_that_closes_only_the_agents_port_stays() {
    let lab = Lab::used(1);
    let rules = "table inet ssh_only { chain input { type filter hook input priority 0; \
                 iifname != lo tcp dport 7374 tcp flags syn drop; }; }";
    let files = format!("files: {{ /etc/nftables.conf: '{rules}' }}");
    lab.hosts.run("a1", "systemctl disable --now nftables");
    lab.up_with(&format!("{files}, units: {{ nftables: {{ files: [/etc/nftables.conf] }} }}")).success();
    assert!(lab.ask("nft list tables").contains("ssh_only"));
}

#[test]
fn a_sudo_that_was_broken_before_does_not_end_the_protection_of_the_log_in() {
    let lab = Lab::new(1);
    lab.describe("hosts: [admin@a1]");
    lab.muster("up --yes").success();
    lab.hosts.run("a1", "chmod u-s /usr/bin/sudo");

    lab.describe("hosts: [admin@a1], files: { /etc/ssh/authorized: nothing }");
    let failed = lab.muster("up --yes");
    assert!(failed.code != 0, "{failed}");
    assert_says(&failed, &["no new connection could confirm"]);
    lab.wait_login("admin@a1");

    lab.describe("hosts: [admin@a1], files: { /etc/ssh/unused: nothing }");
    lab.muster("up --yes").success();
    // `down` needs it.
    lab.hosts.run("a1", "chmod u+s /usr/bin/sudo");
}

#[test]
fn an_edit_that_ends_the_owners_sudo_is_reverted_with_and_without_a_password() {
    for account in ["admin", "asked"] {
        let lab = Lab::new(1);
        let hosts = format!("hosts: [{account}@a1]");
        lab.describe_used(&hosts);
        lab.muster("up --yes").success();
        let before = lab.hosts.run("a1", "cat /etc/sudoers");

        // No edit gets the password.
        let edit = |rules: &str| {
            let files = format!("files: {{ /etc/sudoers: {{ mode: '0440', content: \"{rules}\\n\" }} }}");
            lab.describe(&format!("{hosts}, {files}"));
            lab.muster("up --yes")
        };
        let failed = edit("root ALL=(ALL) ALL");
        assert!(failed.code != 0, "{failed}");
        assert_says(&failed, &["sudo"]);
        assert_eq!(lab.hosts.run("a1", "cat /etc/sudoers"), before);

        edit("admin ALL=(ALL) NOPASSWD: ALL\\nasked ALL=(ALL) ALL").success();
        // The file has no password for `down`.
        lab.hosts.run("a1", "echo 'asked ALL=(ALL) NOPASSWD: ALL' >>/etc/sudoers");
    }
}
