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
    let count = "cat /var/lib/muster/apply/journal 2>/dev/null | grep -c /etc/first; true";
    let reached: Vec<_> = ["a1", "a2"].into_iter().filter(|host| lab.hosts.run(host, count) != "0\n").collect();
    assert_eq!(reached.len(), 1, "{reached:?}: {failed}");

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
    }
}
