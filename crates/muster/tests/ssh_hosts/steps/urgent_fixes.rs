//! Edits and rollbacks while some or all hosts are broken.

use crate::lab::{Lab, assert_says};

/// Its reload fails on a host that has the file `/broken`, and for the text `typo`.
fn describe(lab: &Lab, text: &str, more: &str) {
    let reload = "{ name: app, files: [/etc/app], command: 'cat /etc/app >>/tried; ! grep typo /etc/app && ! ls /broken && cp /etc/app /served' }";
    lab.describe_used(&format!(
        "hosts: ['a[1-3]'], files: {{ /etc/app: {{ content: {text}, validate: '! ls /invalid' }} }}, \
         health: {{ command: test -s /served, timeout: 1s }}, cloud_init: {{ muster: {{ reload: [{reload}] }} }}, {more}"
    ));
}

fn on_all(lab: &Lab, script: &str) -> [String; 3] {
    ["a1", "a2", "a3"].map(|host| lab.hosts.run(host, &format!("{script} || true")).trim().to_owned())
}

#[test]
#[ignore = "soak long"]
fn an_excluded_node_gets_only_revocations_until_a_run_selects_it() {
    let lab = Lab::new(3);
    describe(&lab, "old", "users: { bob: { ssh_authorized_keys: [ssh-ed25519 AAAB laptop] } }");
    lab.muster("up --yes").success();

    describe(&lab, "new", "");
    lab.muster("plan --limit !web-2 -o fix.plan").success();
    lab.muster("up fix.plan --yes").success();
    assert_eq!(on_all(&lab, "cat /served /home/bob/.ssh/authorized_keys"), ["new", "old", "new"]);
    assert_says(&lab.muster("status"), &["web-2", "`--limit` has excluded it"]);
    lab.muster("start --yes").success();
    lab.muster("rollback --yes --limit web-3").success();
    assert_eq!(on_all(&lab, "cat /served"), ["new", "old", "old"]);

    lab.muster("up --yes").success();
    assert_eq!(on_all(&lab, "cat /served"), ["new"; 3]);
    assert!(!lab.muster("status").success().stdout.contains("--limit"));
}

#[test]
#[ignore = "soak long"]
fn a_withheld_password_returns_with_the_former_file() {
    let lab = Lab::new(2);
    let up = |settings: &str, options: &str| {
        lab.describe_used(&format!("hosts: [a1, a2], users: {{ bob: {{ lock_passwd: false, {settings} }} }}"));
        lab.muster(&format!("up --yes{options}")).success();
        lab.hosts.run("a2", "grep ^bob /etc/shadow").contains("$6$s$hash")
    };
    let former = "hashed_passwd: $6$s$hash, ssh_authorized_keys: [ssh-ed25519 AAAB laptop]";
    assert!(up(former, ""));
    assert!(!up("ssh_authorized_keys: [ssh-ed25519 AAAC desktop]", " --limit web-1"));
    assert!(up(former, ""));
}

#[test]
#[ignore = "soak rollouts"]
fn a_rollback_skips_hosts_with_faults_of_their_own() {
    let lab = Lab::new(3);
    for text in ["good", "harmful"] {
        describe(&lab, text, "");
        lab.muster("up --yes").success();
    }
    lab.hosts.run("a1", "touch /broken");
    lab.hosts.run("a3", "touch /invalid");

    assert_says(&lab.muster("rollback --yes").exits(3), &["has skipped it"]);
    assert_eq!(on_all(&lab, "cat /served"), ["harmful", "good", "harmful"]);

    on_all(&lab, "rm -f /broken /invalid");
    lab.muster("rollback --yes").success();
    assert_eq!(on_all(&lab, "cat /served"), ["good"; 3]);
}

#[test]
fn an_edit_of_a_failing_group_goes_to_one_node_first() {
    let lab = Lab::new(3);
    describe(&lab, "good", "");
    lab.muster("up --yes").success();
    on_all(&lab, "rm /served");

    describe(&lab, "typo", "");
    assert_ne!(lab.muster("up --yes").code, 0);
    assert_eq!(on_all(&lab, "cat /etc/app; grep -c typo /tried"), ["good1", "good0", "good0"]);
}

#[test]
#[ignore = "soak rollouts"]
fn a_rollback_keeps_the_current_port_of_a_host() {
    let lab = Lab::new(1);
    lab.up_with("files: { /etc/app: old }").success();
    lab.take_offline("a1");
    lab.describe_used("hosts: ['a1:23'], files: { /etc/app: new }");
    lab.muster("up --yes").success();

    lab.muster("rollback --yes").success();
    lab.muster("up --saved --yes").success();
    assert!(lab.try_on("ssh://a1:23", "grep old /etc/app"));
}

#[test]
fn a_revert_brings_the_former_certificates_back() {
    let lab = Lab::new(1);
    lab.muster("ca create site").success();
    let entry = |name: &str, host: &str| format!("{name}: {{ ca: site, names: [{host}], path: /etc/tls/{name} }}");
    lab.up_with(&format!("certificates: {{ {} }}", entry("www", "old.example"))).success();

    let edited = [entry("www", "new.example"), entry("mail", "mail.example")].join(", ");
    lab.up_with(&format!("certificates: {{ {edited} }}, cloud_init: {{ runcmd: [mistyped] }}")).exits(1);

    lab.sandbox
        .write("found.pem", &lab.hosts.run("a1", "test ! -e /etc/tls/mail/key.pem && cat /etc/tls/www/cert.pem"));
    assert_says(&lab.run(&["openssl", "x509", "-text", "-in", "found.pem"]), &["DNS:old.example"]);
}

#[test]
fn a_reboot_names_the_users_who_are_logged_in() {
    let lab = Lab::used(1);
    lab.up_with("").success();
    let mut ssh = std::process::Command::new("ssh");
    ssh.arg("-F").arg(lab.hosts.config()).args(["-tt", "a1", "id -un; sleep 600"]);
    let mut session = muster_testkit::Running::start(ssh);
    let user = session.wait_line(crate::lab::PATIENCE, |_| true).unwrap();
    assert_says(&lab.muster("node reboot web-1 --yes").success(), &[&format!("ends the sessions of {}", user.trim())]);
}

#[test]
#[ignore = "soak rollouts"]
fn limited_runs_are_targets_of_a_rollback_and_exclusions_outlast_a_revert() {
    let lab = Lab::new(3);
    for (text, limit) in [("first", "*"), ("fixed", "!web-3"), ("harmful", "!web-3")] {
        describe(&lab, text, "");
        lab.muster(&format!("up --yes --limit {limit}")).success();
    }
    lab.muster("rollback --yes --limit !web-3").success();
    assert_eq!(on_all(&lab, "cat /served"), ["fixed", "fixed", "first"]);

    describe(&lab, "typo", "");
    assert_ne!(lab.muster("up --yes").code, 0);
    assert_says(&lab.muster("status"), &["`--limit` has excluded it"]);
    assert_says(&lab.muster("plan --limit !web-2,web-3"), &["put `!` before each part"]);
    assert_says(&lab.muster("plan --limit web-1 --replace web-2"), &["cannot be replaced"]);
}

#[test]
#[ignore = "soak rollouts"]
fn the_plan_asks_before_excluded_nodes_lose_logins_or_their_partners() {
    let lab = Lab::new(2);
    lab.muster("ca create site").success();
    lab.recipe("ring", "together: [/etc/ring]", &[("/etc/ring", "1"), ("/etc/a.htpasswd", "anna:x\n")]);
    lab.describe_used("hosts: [a1, a2], recipe: ring, certificates: { www: { ca: site, path: /etc/tls/www } }");
    lab.muster("up --yes").success();

    lab.recipe("ring", "together: [/etc/ring]", &[("/etc/ring", "2"), ("/etc/b.htpasswd", "anna:x\n")]);
    lab.describe_used("hosts: [a1, a2], recipe: ring");
    assert_says(
        &lab.muster("up --limit web-1"),
        &["removes from /etc/a.htpasswd", "should get this edit together", "--yes"],
    );
    lab.muster("up --yes --limit web-1").success();
    assert_eq!(lab.hosts.run("a2", "cat /etc/ring /etc/*.htpasswd /etc/tls/www/key.pem || true"), "1");
}

#[test]
#[ignore = "soak rollouts"]
fn a_late_fault_of_one_host_does_not_undo_a_rollback() {
    let lab = Lab::new(3);
    for text in ["good", "harmful"] {
        describe(&lab, text, "");
        lab.muster("up --yes").success();
    }
    lab.replace_program(
        "a3",
        "cp",
        "[ $2 != /served ] || { touch /waits; until [ -e /go ]; do sleep 0.1; done; }; exec /bin/cp \"$@\"",
    );
    let running = lab.sandbox.start(&["rollback", "--yes"]);
    lab.hosts.run("a3", "until [ -e /waits ]; do sleep 0.1; done");
    lab.hosts.run("a2", "rm /served");
    lab.hosts.run("a3", "touch /go");
    running.wait().exits(3);
    assert_eq!(on_all(&lab, "cat /served"), ["good", "harmful", "good"]);
}
