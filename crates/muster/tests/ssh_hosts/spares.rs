//! Spare hosts: prepared by `up`, used by `node replace` and by healing, and released by `down`.

use muster_testkit::{count, wait_for};

use crate::lab::{Lab, PATIENCE, TRACES, assert_says};

#[test]
#[ignore = "soak long"]
fn a_spare_takes_the_place_of_a_host_that_is_offline() {
    let lab = Lab::new(4);
    let group = "hosts: ['a[1-4]'], spares: 1, files: { /etc/node: '{{ node.name }}' }";
    lab.describe_with("healing: { quarantine: 1s }", "reboot: true", group);
    assert_says(&lab.muster("up").success(), &["spare of group web: a4"]);
    let is_spare =
        "grep spare /var/lib/muster-host/claim.json && test -x /usr/local/lib/muster/muster -a ! -e /etc/node";
    lab.hosts.run("a4", is_spare);

    lab.take_offline("a1");
    let expected = ["web-1 moves from a1 to the spare a4", "of a removed node are still on a1"];
    assert_says(&lab.muster("node replace web-1 --yes").success(), &expected);
    assert_eq!(lab.hosts.run("a4", "cat /etc/node"), "web-1");
    lab.muster("plan --detailed-exitcode").success();

    lab.bring_online("a1");
    // As a service manager would.
    lab.hosts.run("a1", "setsid /usr/local/lib/muster/supervise </dev/null >/tmp/agent.log 2>&1 &");
    wait_for("the old agent to give up the name", PATIENCE, || {
        lab.try_on("a1", "sleep 0.3; grep 'leaving the gossip' /tmp/agent.log").then_some(())
    });
    assert_says(&lab.muster("up").success(), &["spare of group web: a1"]);
    lab.hosts.run("a1", is_spare);
    wait_for("web-1 on its new host", PATIENCE, || {
        let members = lab.muster("gossip members").stdout;
        (members.matches("alive").count() == 3 && members.contains("10.91.0.14")).then_some(())
    });
    // Healing waits half a minute between its attempts.
    if count(false, true) {
        heal(&lab);
    }
    lab.muster("down --yes").success();
    for host in ["a1", "a2", "a4"] {
        assert_eq!(lab.hosts.run(host, TRACES), "", "{host}");
    }
}

#[test]
#[ignore = "soak hosts"]
fn healing_leaves_a_protected_node_on_its_lost_host() {
    let lab = Lab::new(5);
    lab.describe("hosts: [a1], keep: true");
    lab.muster("up").success();
    // From now on, only its record protects web-1.
    let group = "hosts: ['a[1-5]'], spares: 1, files: { /etc/node: '{{ node.name }}' }";
    lab.describe_with("healing: { quarantine: 1s }", "reboot: true", group);
    lab.muster("up --yes").success();

    lab.take_offline("a1");
    lab.take_offline("a2");
    wait_for("both nodes to be missed", PATIENCE, || {
        (lab.muster("gossip members").stdout.matches("failed").count() == 2).then_some(())
    });
    let controller = lab.sandbox.start(&["serve", "--listen", "127.0.0.1:0"]);
    wait_for("a node on the spare", 2 * PATIENCE, || lab.try_on("a5", "sleep 1; test -s /etc/node").then_some(()));
    controller.kill();

    // The only spare goes to the first node that may move.
    assert_eq!(lab.hosts.run("a5", "cat /etc/node"), "web-2");
    lab.bring_online("a1");
    lab.bring_online("a2");
    assert_eq!(lab.hosts.run("a1", "cat /etc/node"), "web-1");
}

fn heal(lab: &Lab) {
    let until =
        |host, script| wait_for(script, PATIENCE, || lab.try_on(host, &format!("sleep 1; {script}")).then_some(()));
    lab.hosts.run("a2", "useradd later");
    lab.take_offline("a2");
    let controller = lab.sandbox.start(&["serve", "--listen", "127.0.0.1:0"]);
    until("a1", "grep web-2 /etc/node");
    lab.bring_online("a2");
    until("a2", "test ! -e /etc/node");
    wait_for("the list of what remains", PATIENCE, || {
        lab.muster("logs").stdout.contains("remaining on a2: users later").then_some(())
    });
    lab.hosts.run("a3", "touch /run/not-rebooted; kill $(cat /run/muster-agent.pid)");
    until("a3", "pgrep -x muster && test -e /run/not-rebooted");
    lab.hosts.run("a3", "pkill -STOP -x muster");
    until("a3", "pgrep -x muster && test ! -e /run/not-rebooted");
    controller.kill();
}
