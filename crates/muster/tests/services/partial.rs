//! Nodes that partly work: a closed port, a dead link, a full disk. Also power fencing.

use muster_testkit::{PATIENCE, assert_says, wait_for};

use crate::Lab;

pub(crate) const RESOURCE: &str = r#"#!/bin/sh
state=/run/${OCF_RESKEY_state:-$OCF_RESOURCE_INSTANCE}
note() { echo "$OCF_RESOURCE_INSTANCE $1 $MUSTER_NODE" >>/shared/events; }
case $1 in
  start) touch $state; note up;;
  stop) [ -e $state ] || exit 0; [ ! -e /run/busy ] || exit 1; sleep $OCF_RESKEY_seconds; rm $state; note down;;
  monitor) test -e $state || exit 7;;
esac"#;

#[test]
fn a_node_that_cannot_receive_stops_its_resources_in_order_before_they_start_elsewhere() {
    let lab = Lab::new();
    let group = format!("count: 3, files: {{ /opt/resource.d/test/Slow: {{ content: {RESOURCE:?}, mode: '755' }} }}");
    let services = "services:
  lun: { ocf: 'test:Slow', env: { OCF_ROOT: /opt }, params: { seconds: 1 } }
  export: { ocf: 'test:Slow', env: { OCF_ROOT: /opt }, params: { seconds: 2 }, with: lun, after: lun }";
    lab.describe(&group, services);
    lab.muster("up").success();
    lab.expect_events(&["lun up n-1", "export up n-1"]);
    lab.filter("n-1", &["input"]);
    lab.expect_events(&["export down n-1", "lun down n-1", "lun up n-2", "export up n-2"]);
    assert_says(&lab.until_says("service status", "n-1 gets no replies"), "on n-1, it was killed");
}

#[test]
fn an_address_is_reserved_and_leaves_a_dead_link_and_a_full_disk_blocks_no_drain() {
    let lab = Lab::new();
    let first = "services:\n  early: { command: sleep 9999, address: 10.77.0.3, nodes: n-3 }";
    lab.describe(
        "count: 3, cloud_init: { runcmd: ['mount -m -t tmpfs -o size=1m none /var/lib/muster/services'] }",
        first,
    );
    lab.muster("up").success();
    assert!(!lab.muster("node addresses").success().stdout.contains("10.77.0.3"));
    let link = "ip link add lan type veth peer name port; ip address add 192.168.9.${HOSTNAME#n-}/24 dev lan";
    lab.shell("*", &format!("{link}; ip link set lan up; ip link set port up")).success();
    lab.until("*", "ip link show lan | grep 'state UP'");
    lab.muster("service add shop --address 192.168.9.50 -- perl /shared/app shop 0").success();
    lab.expect_events(&["shop up n-1"]);
    lab.shell("n-1", "! cat /dev/zero >/var/lib/muster/services/full").success();
    lab.muster("node drain n-1").success();
    lab.expect_events(&["shop TERM n-1", "shop down n-1", "shop up n-2"]);
    assert_says(&lab.muster("service status"), "No space left");
    lab.shell("n-2", "ip link set port down").success();
    lab.expect_events(&["shop TERM n-2", "shop down n-2", "shop up n-3"]);
    assert_says(&lab.muster("service status"), "lan of its address has no link");
}

#[test]
#[ignore = "soak long"]
fn with_power_fencing_a_service_moves_only_when_its_node_is_off() {
    let lab = Lab::new();
    lab.describe("count: 3", "services: { san: { command: [perl, /shared/app, san, '0'], fencing: power } }");
    lab.muster("up").success();
    lab.expect_events(&["san up n-1"]);
    lab.filter("n-1", &["input", "output"]);
    lab.until_says("service status", "n-1 must be powered off first").exits(1);
    assert_says(&lab.muster("service fence n-1 --already-off").exits(64), "its agent answers");
    lab.expect_events(&[]);
    let controller = lab.serve(&[]);
    lab.expect_events(&["san up n-2"]);
    assert_eq!(lab.muster("status --json").json()["nodes"][0]["phase"], "stopped");
    assert_says(&lab.muster("service fence n-2").exits(64), "no majority");
    lab.muster("node start n-1").success();
    controller.kill();
    lab.muster("service fence n-3 --json").success().json();
    assert_eq!(lab.muster("status --json").json()["nodes"][2]["phase"], "stopped");
    lab.muster("service move san n-1").success();
}

#[test]
fn a_node_is_fenced_while_up_watches_an_update() {
    let lab = Lab::new();
    let describe = |seconds: u32| {
        let services = format!(
            "services:
  san: {{ command: [perl, /shared/app, san, '0'], fencing: power, nodes: 'n-[1-2]' }}
  web: {{ command: sleep {seconds}, nodes: n-3, watch: 10m }}"
        );
        lab.describe("count: 3", &services);
    };
    describe(9998);
    lab.muster("up").success();
    lab.expect_events(&["san up n-1"]);

    describe(9999);
    let update = lab.sandbox.start(&["up", "--yes"]);
    wait_for("the update", PATIENCE, || update.stderr().contains("Watching the update").then_some(()));
    let second = lab.sandbox.start(&["up", "--yes"]);
    wait_for("the second `up`", PATIENCE, || second.stderr().contains("Waiting for another command").then_some(()));

    let fence = lab.sandbox.start(&["service", "fence", "n-1"]);
    wait_for("the failover", PATIENCE, || {
        let san = lab.service("san");
        (san["node"] == "n-2" && san["state"] == "running").then_some(())
    });
    assert!(!update.stderr().contains("service web runs"), "the update has ended: {}", update.stderr());

    second.kill();
    update.kill();
    fence.wait().success();
}
