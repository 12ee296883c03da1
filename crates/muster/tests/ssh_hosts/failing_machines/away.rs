//! Hosts that are off for a while.

use muster_testkit::wait_for;

use super::describe;
use crate::lab::{Lab, PATIENCE, assert_says};

/// The client has one check that needs the server, and one that does not.
fn server_and_client(lab: &Lab, motd: &str, keys: &str) {
    let both = format!(
        "files: {{ /etc/motd: {motd} }}, cloud_init: {{ users: [{{ name: guest, ssh_authorized_keys: [{keys}] }}] }}"
    );
    let health = "health: { urls: ['http://10.91.0.11/'], command: '! grep broken /etc/motd', timeout: 5s }";
    let work = format!("work: {{ hosts: [a2], needs: [store], {health}, {both} }}");
    describe(lab, &format!("groups: {{ store: {{ hosts: [a1], {both} }}, {work} }}"));
}

#[test]
#[ignore = "soak long"]
fn clients_are_edited_while_their_server_is_away_and_it_catches_up() {
    let lab = Lab::used(2);
    server_and_client(&lab, "first", "ssh-rsa GUEST");
    lab.muster("up --yes").success();
    lab.hosts.run("a1", "sync");
    lab.muster("node away store-1 --reason repair").success();
    assert_says(&lab.muster("plan").success(), &["Away until"]);
    lab.hosts.host("a1").cut_power();

    server_and_client(&lab, "second", "");
    assert_says(&lab.muster("up --yes").success(), &["`url http://10.91.0.11/` fails while a server is off"]);
    lab.hosts.run("a2", "grep second /etc/motd && ! grep GUEST ~guest/.ssh/authorized_keys");
    let expected = ["it is away since", ": repair", "access of guest has not ended", "needs store-1, which is down"];
    assert_says(&lab.muster("status --json"), &expected);

    lab.hosts.host("a1").power_on();
    let controller = lab.sandbox.start(&["serve", "--listen", "127.0.0.1:0"]);
    wait_for("the missed edit", PATIENCE, || (lab.hosts.run("a1", "cat /etc/motd") == "second").then_some(()));
    lab.hosts.run("a1", "! grep GUEST ~guest/.ssh/authorized_keys");
    wait_for("a healthy cluster", PATIENCE, || (lab.muster("status").code == 0).then_some(()));
    controller.kill();
}

#[test]
#[ignore = "soak failures"]
fn a_blocked_run_names_two_ways_that_keep_the_other_checks() {
    let lab = Lab::used(2);
    server_and_client(&lab, "first", "");
    lab.muster("up --yes").success();
    lab.hosts.run("a1", "sync");
    lab.hosts.host("a1").cut_power();
    assert_says(&lab.muster("explain work-1"), &["it needs store-1, which is down", "repair store-1 first"]);
    assert_says(&lab.muster("explain store-1"), &["a1: host unreachable", "switched on"]);

    server_and_client(&lab, "second", "");
    assert_says(&lab.muster("up --yes").exits(1), &["`muster node away store-1 -c lab`", "`--limit '!store-1'`"]);
    lab.muster("up --yes --limit !store-1").success();
    lab.muster("node away store-1 -c lab").success();
    server_and_client(&lab, "broken", "");
    assert_says(&lab.muster("up --yes").exits(3), &["version 2 is restored, and healthy"]);
    assert_eq!(lab.hosts.run("a2", "cat /etc/motd"), "second");

    server_and_client(&lab, "third", "");
    lab.hosts.host("a1").power_on();
    wait_for("its agent", PATIENCE, || (lab.muster("exec store-1 -- true").code == 0).then_some(()));
    lab.muster("up --yes").success();
    assert_eq!(lab.hosts.run("a1", "cat /etc/motd"), "third");
    lab.muster("status").success();
}

#[test]
#[ignore = "soak failures"]
fn a_host_that_is_away_can_return_with_a_new_system_or_leave_the_file() {
    let lab = Lab::used(2);
    lab.sandbox.write("recipes/app/recipe.yaml", "name: app\nhooks: { drain: { command: 'true' } }\n");
    describe(&lab, "groups: { app: { recipe: app, hosts: [a1, a2] } }");
    lab.muster("up --yes").success();
    let host = lab.hosts.host("a2");
    lab.muster("node away app-2").success();
    host.reinstall();
    host.accept_host_key();
    lab.muster("up --yes").success();
    lab.hosts.run("a2", "test ! -e /var/lib/muster-host");

    assert_says(&lab.muster("node back app-2").success(), &["No node is away"]);
    assert_says(&lab.muster("explain app-2"), &["as lost", "a2 was reinstalled"]);
    lab.muster("up --yes").success();
    lab.muster("status").success();

    host.cut_power();
    lab.muster("node away app-2").success();
    describe(&lab, "groups: { app: { recipe: app, hosts: [a1] } }");
    lab.muster("up --yes --no-drain");
    assert_eq!(lab.muster("status --json").json()["nodes"].as_array().unwrap().len(), 1);
    host.power_on();
}

#[test]
#[ignore = "soak failures"]
fn a_host_that_announces_its_shutdown_is_away_until_it_returns() {
    let lab = Lab::used(2);
    describe(&lab, "groups: { desk: { hosts: [a1, a2] } }");
    lab.muster("up --yes").success();
    let controller = lab.sandbox.start(&["serve", "--listen", "127.0.0.1:0"]);
    lab.hosts.run("a2", "sync; touch /run/muster-shutdown; while [ -e /run/muster-shutdown ]; do sleep 0.2; done");
    lab.hosts.host("a2").cut_power();

    let is_away = || lab.muster("status --json").stdout.contains("it was shut down on request");
    wait_for("the mark", PATIENCE, || is_away().then_some(()));
    lab.muster("up --yes").success();
    lab.hosts.host("a2").power_on();
    wait_for("its return", PATIENCE, || (!is_away()).then_some(()));
    controller.kill();
}
