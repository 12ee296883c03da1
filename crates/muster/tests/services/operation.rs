//! Moves, drains, updates and removes services, and replaces their voters.

use muster_testkit::services::NodeProcesses;
use muster_testkit::{assert_says, scenarios};
use nix::sys::signal::Signal;

use crate::Lab;

/// Succeeds if something listens on port 7378.
const LISTENS: &str = "grep -q ':1CD2 00000000:0000 0A' /proc/net/tcp";
const SERVER: &str = r#"use IO::Socket; $| = 1; print "serving on $ENV{MUSTER_NODE}\n";
$server = IO::Socket::INET->new(LocalPort => 8000, Listen => 8, ReuseAddr => 1) or die;
while ($client = $server->accept) { print $client "$ENV{MUSTER_NODE} $ENV{VERSION}\n"; close $client }"#;

fn web(command: &str, version: u8) -> String {
    format!(
        "services:
  web:
    command: {command}
    env: {{ VERSION: {version} }}
    check: {{ port: 8000 }}
    address: 10.77.0.200
    metrics_port: 8000
    watch: 0s
  side:
    command: sleep 1000
    with: web
    after: web
    balancer: {{ nodes: n-3, listen: 80, port: 81, file: /tmp/side.cfg, reload: cp /tmp/side.cfg /tmp/loaded }}"
    )
}

scenarios! {
    "operation.scenarios.md":
    mistakes_in_definitions_are_reported_with_their_place,
    a_pair_of_nodes_needs_a_choice_between_safety_and_availability,
}

#[test]
fn a_service_is_found_wherever_it_moves_and_a_bad_update_is_rolled_back() {
    let lab = Lab::new();
    lab.sandbox.write("shared/server.pl", SERVER);
    lab.describe("count: 3", "");
    lab.muster("up").success();
    lab.shell("n-1", &format!("! {LISTENS} && ! test -e /var/lib/muster/services")).success();
    lab.describe("count: 3", &web("perl /shared/server.pl", 1));
    let plan = lab.muster("plan --detailed-exitcode").exits(2);
    assert_says(&plan, "add service web");
    assert_says(&plan, "Failover of services takes at most 2.5");
    assert!(
        lab.muster("plan --json").json()["actions"].as_array().unwrap().iter().all(|action| action["verb"] == "keep")
    );
    lab.muster("up").success();
    lab.muster("plan --detailed-exitcode").success();
    let answers =
        |text: &str| lab.until("n-3", &format!("timeout 1 cat </dev/tcp/web.service/8000 | grep -x '{text}'"));
    answers("n-1 1");
    lab.until("n-2", "grep -q 10.77.0.200:8000 /run/muster-services/targets.json");

    lab.muster("service move web n-2").success();
    answers("n-2 1");
    assert_says(&lab.muster("service explain web").success(), "an operator moved it there");
    lab.until("n-3", "grep -q \"server side $(getent hosts n-2 | cut -d' ' -f1):81\" /tmp/loaded");
    lab.muster("node drain n-2").success();
    assert_eq!((lab.node_of("web").as_str(), lab.node_of("side").as_str()), ("n-1", "n-1"));
    assert_eq!(lab.muster("service explain web --json").json()["obstacles"]["n-2"], "is drained");
    assert_says(&lab.muster("service move web n-2").exits(1), "does not run on n-2");
    lab.muster("node resume n-2").success();
    let logs = lab.muster("service logs web").success().stdout;
    let served: Vec<&str> = logs.lines().filter_map(|line| line.strip_prefix("serving on ")).collect();
    assert_eq!(served, ["n-1", "n-2", "n-1"], "{logs}");
    let lines = lab.muster("service logs web --json").success().json()["lines"].to_string();
    assert!(lines.contains("serving on n-2"), "{lines}");

    lab.describe("count: 3", &web("perl /shared/server.pl", 2));
    lab.muster("up").success();
    answers("n-1 2");
    lab.describe("count: 3", &web("expr 4000 + 711; exit 7", 3));
    let failed = lab.muster("up").exits(3);
    assert_says(&failed, "exit code 7");
    assert_says(&failed, ": 4711");
    assert_says(&failed, "was rolled back");
    answers("n-. 2");

    lab.muster("service stop web").success();
    lab.muster("service status web").exits(1);
    assert_eq!(lab.muster("service start web --json").success().json()["services"][1]["state"], "running");
    assert_says(&lab.muster("service rm web").exits(64), "defined in the cluster file");
    lab.describe("count: 3", "");
    lab.muster("up --yes").success();
    lab.shell("*", "! grep -q 10.77.0.200 /proc/net/fib_trie").success();
    lab.until("n-1", &format!("! {LISTENS} && ! grep -q web.service /etc/hosts"));
}

#[test]
#[ignore = "soak long"]
fn new_voters_are_appointed_only_when_the_old_ones_cannot_return() {
    let mut lab = Lab::new();
    let sections = "failover: { lease: 1s }\nservices: { writer: { command: [/shared/writer] } }";
    lab.describe("count: 3", sections);
    lab.muster("up").success();
    let first = lab.storage.current();
    lab.muster("node stop n-[2-3] --no-drain").success();
    assert_says(&lab.muster("service stop writer").exits(69), "no majority");
    lab.muster("node replace n-[2-3] --yes").success();
    assert!(lab.storage.current().fence > first.fence + 1_000_000_000);
    // One voter instead of three.
    lab.muster("service move writer n-2").success();
    lab.describe("count: 2", &sections.replace("1s", "1s, prefer: safety"));
    lab.muster("up --yes").success();
    let status = lab.muster("service status --json").success().json();
    assert_eq!(status["voters"].as_array().unwrap().len(), 1, "{status}");
}

#[test]
fn voters_that_the_user_declares_lost_are_replaced() {
    let mut lab = Lab::new();
    lab.describe("count: 5", "failover: { lease: 1s }\nservices: { writer: { command: [/shared/writer] } }");
    lab.muster("up").success();
    let first = lab.storage.current();
    lab.muster("node stop n-[2-3] --no-drain").success();
    lab.muster("service recover n-[2-3]").success();
    assert!(lab.storage.current().fence > first.fence + 1_000_000_000);
    assert_says(&lab.muster("service status").success(), "n-5 (");
}

#[test]
fn two_nodes_that_prefer_availability_take_over_from_each_other() {
    let mut lab = Lab::new();
    lab.describe("count: 2", "failover: { prefer: availability }\nservices: { writer: { command: [/shared/writer] } }");
    lab.muster("up").success();
    for _ in 0..2 {
        let old = lab.storage.current();
        NodeProcesses::of(&lab.sandbox, &old.node).signal(Signal::SIGKILL, |_, _| true);
        let new = lab.storage.successor(&old);
        assert!(new.node != old.node && new.fence > old.fence, "{new:?} after {old:?}");
        lab.muster(&format!("node start {}", old.node)).success();
    }
    lab.muster("service status").success();
    lab.filter("n-2", &["input", "output"]);
    lab.until_says("service status", "it runs on several nodes").exits(1);
}

#[test]
fn a_service_is_updated_with_the_files_that_it_follows() {
    let lab = Lab::new();
    let up = |script: &str, text: &str, other: &str| {
        let files = format!("count: 1, files: {{ /srv/run: '{script}', /etc/text: {text}, /etc/other: {other} }}");
        lab.describe(&files, "services: { site: { command: [sh, /srv/run], files: [/etc/text], watch: 2s } }");
        lab.muster("up --yes")
    };
    let good = "cat /etc/text >>/tmp/starts; exec sleep 9999";
    let starts = || lab.shell("n-1", "cat /tmp/starts").success().stdout.trim().to_owned();
    up(good, "a", "a").success();
    up(good, "a", "b").success();
    assert_says(&up(good, "b", "b").success(), "files that it follows change");
    assert_eq!(starts(), "ab");
    lab.muster("plan --detailed-exitcode").success();

    let failed = up("exit 7", "c", "b");
    assert_ne!(failed.code, 0, "{failed}");
    // An attempt to restart the failed service may find the former files before the revert restarts it.
    let reverted = starts();
    assert!(reverted.len() > 2 && reverted.ends_with('b'), "the service starts with the former files: {reverted}");
    up(good, "b", "b").success();
    assert_eq!(starts(), reverted);
}
