//! A host gets what it has missed of a run, from a controller or from `up`.

use muster_testkit::wait_for;

use super::{public_key, use_keys_of_homes};
use crate::lab::{Lab, PATIENCE, assert_says};

const BOB: &str = "{ name: bob, ssh_authorized_keys: [ssh-rsa BOB] }";

fn describe(lab: &Lab, version: u8, config: &str) {
    describe_with_rollout(lab, version, config, true);
}

fn describe_with_rollout(lab: &Lab, version: u8, config: &str, rollout: bool) {
    let files = format!("files: {{ /etc/version: v{version} }}");
    let group = format!("hosts: [a1, a2], rollout: {rollout}, {files}, cloud_init: {{ {config} }}");
    lab.describe(&group);
}

/// Applies the file while the first host is off.
fn up_without_first(lab: &Lab) {
    lab.take_offline("a1");
    assert_ne!(lab.muster("up --yes").code, 0);
    lab.bring_online("a1");
}

/// Starts the agent of the first host, as a service manager would.
fn start_agent(lab: &Lab) {
    lab.hosts.run("a1", "setsid /usr/local/lib/muster/supervise </dev/null >/dev/null 2>&1 &");
    wait_for("its agent", PATIENCE, || (lab.muster("exec web-1 -- true").code == 0).then_some(()));
}

fn serve_until(lab: &Lab, is_reached: impl Fn(&str) -> bool) {
    let controller = lab.sandbox.start(&["serve", "--listen", "127.0.0.1:0"]);
    wait_for("the status", PATIENCE, || {
        let status = lab.muster("status --json");
        (status.stdout.contains("web-1") && is_reached(&status.stdout)).then_some(())
    });
    controller.kill();
}

#[test]
fn a_skipped_host_ends_access_at_once_and_keeps_what_left_while_prune_was_off() {
    let lab = Lab::new(2);
    let up = |prunes: bool, first: &str, second: &str, cloud_init: &str| {
        let config = lab.hosts.config().display().to_string();
        let second = format!("rollout: false, cloud_init: {{ muster: {{ prune: {prunes} }}, {cloud_init} }}, {second}");
        let groups =
            format!("a: {{ hosts: [a1], rollout: false, {first} }}, b: {{ hosts: [a2], needs: [a], {second} }}");
        let file = format!("cluster: lab\nssh: {{ config: {config} }}\ngroups: {{ {groups} }}\n");
        lab.sandbox.write("cluster.yaml", &file);
        lab.muster("up --yes")
    };
    up(false, "", "files: { /etc/early: x, /etc/late: x }", &format!("users: [{BOB}]")).success();

    let failed = up(false, "cloud_init: { runcmd: ['false'] }", "files: { /etc/late: x }", "").exits(1);
    assert_says(&failed, &["access of bob has ended"]);
    lab.hosts.run("a2", "! grep BOB ~bob/.ssh/authorized_keys");

    assert_says(&up(true, "", "", "").success(), &["file:/etc/early on b-1"]);
    lab.hosts.run("a2", "test -e /etc/early && test ! -e /etc/late");
}

#[test]
fn access_ends_although_the_disk_of_the_agent_is_full() {
    let lab = Lab::new(1);
    lab.hosts.run("a1", "mkdir -p /var/lib/muster && mount -t tmpfs -o size=4m,mode=700 small /var/lib/muster");
    lab.describe(&format!("hosts: [a1], cloud_init: {{ users: [{BOB}] }}"));
    lab.muster("up").success();

    lab.hosts.run("a1", "! cat /dev/zero >/var/lib/muster/fill");
    lab.describe("hosts: [a1]");
    assert_says(&lab.muster("up --yes").exits(1), &["No space left", "access of bob has ended"]);
    lab.hosts.run("a1", "! grep BOB ~bob/.ssh/authorized_keys && rm /var/lib/muster/fill");

    // `down` cannot remove a mount point.
    lab.hosts.run("a1", "cd /var/lib && cp -a muster copy && umount -l muster && rmdir muster && mv copy muster");
}

#[test]
fn a_failed_run_only_takes_access_away_and_the_former_file_returns_it() {
    miss_a_failed_run(false, "v1 ssh-rsa KEPT bob ALL=(root) /bin/id bob 0\n");
}

#[test]
fn a_host_that_has_missed_a_reverted_run_gets_the_replacements_of_ended_access() {
    miss_a_failed_run(true, "v1 ssh-rsa KEPT ssh-rsa NEW bob ALL=(root) /bin/id bob ALL=(root) /bin/sh bob 1\n");
}

#[test]
fn a_killed_run_without_a_rollout_gives_no_replacements() {
    let lab = Lab::new(2);
    describe(&lab, 1, &format!("users: [{BOB}]"));
    lab.muster("up").success();
    lab.take_offline("a1");
    let edit = "users: [{ name: bob, ssh_authorized_keys: [ssh-rsa NEW] }], \
                runcmd: ['touch /run/held; while test -e /run/held; do sleep 0.2; done']";
    describe_with_rollout(&lab, 2, edit, false);
    let run = lab.sandbox.start(&["up", "--yes"]);
    wait_for("the command", PATIENCE, || lab.try_on("a2", "test -e /run/held").then_some(()));
    run.kill();
    lab.hosts.run("a2", "rm /run/held");

    lab.bring_online("a1");
    start_agent(&lab);
    serve_until(&lab, |status| status.contains("access of bob has ended"));
    lab.hosts.run("a1", "! grep -e BOB -e NEW ~bob/.ssh/authorized_keys");
}

fn miss_a_failed_run(rollout: bool, remaining_access: &str) {
    let lab = Lab::new(2);
    let first = "users: [{ name: bob, ssh_authorized_keys: [ssh-rsa OLD, ssh-rsa KEPT], primary_group: adm, groups: [users], \
                 sudo: [ALL=/bin/ls, ALL=(root) /bin/id], lock_passwd: false, hashed_passwd: $6$old }]";
    let access = "echo $(cat /etc/version) $(grep -hv '^#' ~bob/.ssh/authorized_keys /etc/sudoers.d/*bob) $(id -nG bob) \
                  $(grep -c '^bob:.6' /etc/shadow)";
    describe(&lab, 1, first);
    lab.muster("up").success();
    let before = lab.hosts.run("a1", access);

    let second = "runcmd: ['false'], users: [{ name: bob, ssh_authorized_keys: [ssh-rsa KEPT, ssh-rsa NEW], \
                  sudo: [ALL=(root) /bin/id, ALL=(root) /bin/sh], lock_passwd: false, hashed_passwd: $6$new }]";
    describe_with_rollout(&lab, 2, second, rollout);
    up_without_first(&lab);
    start_agent(&lab);
    assert_says(&lab.muster("status --json"), &["it answers again", "access of bob has not ended there"]);

    // After a revert, the host lacks nothing else, so its condition ends.
    serve_until(&lab, |status| {
        if rollout { !status.contains("access of bob") } else { status.contains("access of bob has ended") }
    });
    assert_eq!(lab.hosts.run("a1", access), remaining_access);

    describe(&lab, 1, first);
    lab.muster("up --yes").success();
    assert_eq!(lab.hosts.run("a1", access), before);
    assert!(!lab.muster("status").stdout.contains("lacks"));
}

#[test]
#[ignore = "soak hosts"]
fn a_host_gets_the_last_file_that_has_succeeded() {
    let lab = Lab::new(2);
    describe(&lab, 1, &format!("users: [{BOB}], mounts: [[none, /srv/scratch, tmpfs, defaults]]"));
    lab.muster("up").success();
    describe(&lab, 2, "");
    up_without_first(&lab);
    start_agent(&lab);
    serve_until(&lab, |status| !status.contains("lacks"));
    lab.muster("plan --detailed-exitcode").success();

    describe(&lab, 3, "");
    up_without_first(&lab);
    describe(&lab, 4, "runcmd: ['false']");
    up_without_first(&lab);
    start_agent(&lab);
    serve_until(&lab, |status| !status.contains("lacks"));
    assert_eq!(lab.hosts.run("a1", "cat /etc/version"), "v3");

    describe(&lab, 5, "");
    up_without_first(&lab);
    describe_with_rollout(&lab, 6, "runcmd: ['false']", false);
    up_without_first(&lab);
    start_agent(&lab);
    serve_until(&lab, |status| status.contains("it is ready") && status.contains("lacks"));
    assert_eq!(lab.hosts.run("a1", "cat /etc/version"), "v5");
}

#[test]
#[ignore = "soak hosts"]
fn a_risk_that_the_plan_could_not_show_waits() {
    let lab = Lab::new(2);
    let command = "runcmd: [echo ran >>/srv/runs]";
    for config in [command, ""] {
        describe(&lab, 1, config);
        lab.muster("up --yes").success();
    }
    describe(&lab, 2, command);
    up_without_first(&lab);
    start_agent(&lab);
    serve_until(&lab, |status| status.contains("nobody has approved this: update configuration runcmd[0]"));
    assert_eq!(lab.hosts.run("a1", "cat /srv/runs /etc/version"), "ran\nv1");
}

#[test]
#[ignore = "soak hosts"]
fn the_only_key_of_the_owner_stays() {
    let lab = Lab::new(2);
    use_keys_of_homes(&lab);
    let admin = format!("{{ name: admin, ssh_authorized_keys: ['{}', ssh-rsa OTHER] }}", public_key(&lab));
    let describe = |users: &str| lab.describe(&format!("hosts: [admin@a1, a2], cloud_init: {{ users: [{users}] }}"));
    describe(&format!("{admin}, {BOB}"));
    lab.muster("up").success();
    lab.hosts.run("a1", "sed -i -n '/begin/,$p' ~admin/.ssh/authorized_keys");

    describe("");
    up_without_first(&lab);
    start_agent(&lab);
    serve_until(&lab, |status| status.contains("the key that it uses is removed"));
    assert!(
        lab.try_on("admin@a1", "! sudo grep -e OTHER -e BOB ~admin/.ssh/authorized_keys ~bob/.ssh/authorized_keys")
    );
}

#[test]
#[ignore = "soak hosts"]
fn a_restored_state_only_ends_access() {
    let lab = Lab::new(2);
    describe(&lab, 1, &format!("users: [{BOB}]"));
    lab.muster("up").success();
    describe(&lab, 2, "users: [{ name: carol, ssh_authorized_keys: [ssh-rsa CAROL] }]");
    up_without_first(&lab);
    lab.muster("state backup saved").success();
    start_agent(&lab);

    lab.sandbox.use_state_home("other");
    lab.muster("state restore saved").success();
    serve_until(&lab, |status| status.contains("access of bob has ended") && !status.contains("by itself"));
    assert_eq!(lab.hosts.run("a1", "! id carol && ! grep BOB ~bob/.ssh/authorized_keys && cat /etc/version"), "v1");

    // The node has the recorded document, but less access than that gives.
    lab.sandbox.use_state_home("third");
    assert_says(&lab.muster("state restore saved").success(), &["may have been changed"]);
}
