//! Planned work stops services in an orderly way, in the right order, and only where it has to.

use muster_testkit::{PATIENCE, assert_says, wait_for};

use crate::Lab;

const STACK: &str = "services:
  store: { command: [perl, /shared/app, store, '0'], check: { command: test -e /run/store, interval: 200ms } }
  index: { command: [perl, /shared/app, index, '0.5'], with: store, after: store, stop_signal: INT }";

#[track_caller]
fn expect_move(lab: &Lab, from: &str, to: &str) {
    let stops = ["index INT", "index down", "store TERM", "store down"].map(|event| format!("{event} {from}"));
    let starts = ["store up", "index up"].map(|event| format!("{event} {to}"));
    lab.expect_events(&stops.iter().chain(&starts).map(String::as_str).collect::<Vec<_>>());
}

#[test]
#[ignore = "soak long"]
fn a_group_stops_in_reverse_order_and_moves_once_in_a_rolling_reboot() {
    let lab = Lab::new();
    lab.describe("count: 3", STACK);
    lab.muster("up").success();
    lab.expect_events(&["store up n-1", "index up n-1"]);
    lab.muster("service restart store --json").success().json();
    expect_move(&lab, "n-1", "n-1");
    lab.shell("n-1", "rm /run/store").success();
    expect_move(&lab, "n-1", "n-1");
    assert_says(&lab.muster("node reboot * --batch 1").success(), "service index stops on n-1");
    expect_move(&lab, "n-1", "n-2");
    lab.describe("count: 3", &STACK.replace("  index:", "  search:"));
    lab.muster("up --yes").success();
    lab.expect_events(&["index INT n-2", "index down n-2", "index up n-2"]);
}

#[test]
fn voters_move_before_their_majority_is_removed_and_the_plan_names_the_interruption() {
    let lab = Lab::new();
    lab.describe("count: 3", STACK);
    lab.muster("up").success();
    lab.expect_events(&["store up n-1", "index up n-1"]);
    lab.muster("service move store n-3").success();
    expect_move(&lab, "n-1", "n-3");
    lab.describe("count: 1", STACK);
    assert_says(&lab.muster("plan").success(), "it stops on n-3 and starts on another node");
    lab.muster("up --yes --allow-destroy=2").success();
    expect_move(&lab, "n-3", "n-1");
}

#[test]
fn a_node_stays_up_if_its_service_fails_elsewhere_and_a_cluster_stops_in_order() {
    let lab = Lab::new();
    let services = "services:
  base: { command: 'test $MUSTER_NODE = n-1 && exec perl /shared/app base 0', restarts: 0, check: { command: test -e /run/base } }
  top: { command: [perl, /shared/app, top, '1.5'], after: base, nodes: n-3 }";
    lab.describe("count: 3", services);
    lab.muster("up").success();
    lab.expect_events(&["base up n-1", "top up n-3"]);
    assert_says(&lab.muster("node stop n-1").exits(1), "it returns to its node");
    lab.expect_events(&["base TERM n-1", "base down n-1", "base up n-1"]);
    let result = lab.muster("stop --json").success().json();
    lab.expect_events(&["top TERM n-3", "top down n-3", "base TERM n-1", "base down n-1"]);
    assert!(result["duration_ms"].as_u64().unwrap() >= 1500, "the wait for the services is missing: {result}");
}

#[test]
fn a_preview_of_down_stops_nothing_and_an_expiry_stops_services_in_order() {
    let lab = Lab::new();
    lab.describe("keep: true", STACK);
    lab.muster("up").success();
    lab.expect_events(&["store up n-1", "index up n-1"]);

    let preview = lab.muster("down --dry-run --yes").success();
    assert_says(&preview, "n-1  remove: its machine is deleted");
    assert_says(&preview, "remove service store: it is stopped before any machine is removed");
    assert!(!preview.stdout.contains("--allow-destroy") && preview.stderr.is_empty(), "{preview}");
    let plan = lab.muster("down --dry-run --json").success().json();
    assert_eq!(plan["summary"]["remove"], 1);
    let names: Vec<_> = plan["changes"].as_array().unwrap().iter().map(|change| &change["name"]).collect();
    assert_eq!(names, ["local", "index", "store", ""]);
    lab.expect_events(&[]);

    lab.muster("up --expires 3s").success();
    lab.expect_events(&["index INT n-1", "index down n-1", "store TERM n-1", "store down n-1"]);
    wait_for("the end of the expiry", PATIENCE, || {
        lab.muster("status --json").stdout.contains("stays because it has protected data").then_some(())
    });
    lab.muster("down --yes").success();
}

#[test]
#[ignore = "soak long"]
fn a_service_moves_once_while_all_its_nodes_are_replaced_even_after_a_failed_attempt() {
    let lab = Lab::new();
    let describe = |command: &str| {
        let peers = "{ /etc/peers: '{% for peer in groups.n.nodes %}{{ peer.address }} {% endfor %}' }";
        lab.describe(&format!("count: 3, cloud_init: {{ runcmd: ['{command}'] }}, files: {peers}"), STACK);
    };
    let up = || {
        let running = lab.sandbox.start(&["up", "--yes", "--allow-destroy=3", "--batch", "1"]);
        running.wait_within(std::time::Duration::from_mins(5))
    };
    describe("touch /root/old");
    lab.muster("up").success();
    lab.expect_events(&["store up n-1", "index up n-1"]);
    describe("test -e /shared/repaired");
    assert_says(&up().exits(3), "the old machine of n-1: other nodes are not ready");
    lab.expect_events(&[]);
    lab.sandbox.write("shared/repaired", "");
    assert_says(&up().success(), "it stops on n-1 and starts on a new machine; replaced last: n-1");
    expect_move(&lab, "n-1", "n-2");
    lab.shell("*", "! test -e /root/old").success();
    lab.muster("plan --detailed-exitcode").success();
}

#[test]
fn the_status_explains_a_service_that_an_interrupted_reboot_has_stopped() {
    let lab = Lab::new();
    lab.describe("", "failover: { lease: 10s }\nservices: { db: { command: [perl, /shared/app, db, '3'] } }");
    lab.muster("up").success();
    lab.expect_events(&["db up n-1"]);
    let rebooting = lab.sandbox.start(&["node", "reboot", "n-1"]);
    lab.expect_events(&["db TERM n-1"]);
    rebooting.kill();
    lab.until_says("service status", "a command has taken n-1 out of service");
    lab.muster("up").success();
    lab.expect_events(&["db down n-1", "db up n-1"]);
}
