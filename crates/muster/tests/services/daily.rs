//! Checks, maintenance, updates, copies, kills, logs and secrets.

use muster_testkit::assert_says;

use crate::Lab;

/// Answers with the status in `/shared/status`.
const SERVER: &str = r#"use IO::Socket; $server = IO::Socket::INET->new(LocalPort => 8000, Listen => 8, ReuseAddr => 1) or die;
while ($client = $server->accept) { sysread $client, $request, 4096; $status = `cat /shared/status`;
print $client "HTTP/1.0 $status X\r\n\r\n"; close $client }"#;

#[test]
fn an_http_check_restarts_a_service_except_in_maintenance() {
    let lab = Lab::new();
    lab.sandbox.write("shared/server", SERVER);
    lab.sandbox.write("shared/status", "200");
    let check = "{ url: 'http://localhost:8000/', interval: 100ms, timeout: 5s, failures: 1 }";
    lab.describe(
        "",
        &format!("failover: {{ lease: 10s }}\nservices: {{ api: {{ command: perl /shared/server, check: {check} }} }}"),
    );
    lab.muster("up").success();
    let before = lab.service("api");
    assert_eq!(lab.muster("service maintenance api on --json").success().json()["services"][0]["state"], "maintenance");
    lab.sandbox.write("shared/status", "503");
    for line in ["service restart api", "node drain n-1", "node reboot n-1 --batch 1", "node replace n-1 --yes"] {
        assert_says(&lab.muster(line).exits(1), "is in maintenance");
    }
    assert_says(&lab.muster("status"), "it is not supervised");
    lab.sandbox.write("shared/status", "200");
    lab.muster("service maintenance api off").success();
    assert_eq!(lab.service("api"), before);
    lab.sandbox.write("shared/status", "503");
    lab.until_says("service status", "it responds with status 503");
    lab.sandbox.write("shared/status", "200");
    lab.restarted(&before);
}

#[test]
#[ignore = "soak long"]
fn copies_follow_the_nodes_and_a_late_failure_of_an_update_reaches_only_one() {
    let lab = Lab::new();
    let describe = |command: &str| {
        let balancer = "{ nodes: n-1, listen: 80, port: 81, file: /tmp/tiles.cfg }";
        let tiles = format!("{{ command: '{command}', instances: 2, balancer: {balancer} }}");
        lab.describe(
            "count: 3..4",
            &format!("services: {{ tiles: {tiles}, cache: {{ command: sleep 9999, instances: all }} }}"),
        );
    };
    let has_names = |count: usize| lab.until("n-1", &format!("test $(grep -c cache.service /etc/hosts) = {count}"));
    describe("sleep 9999");
    lab.muster("up").success();
    lab.until("n-1", "test $(grep -o '10.*:81' /tmp/tiles.cfg | sort -u | wc -l) = 2");
    assert_says(&lab.muster("scale n=4").success(), "add service cache@n-4");
    has_names(4);
    lab.muster("node drain n-2").success();
    has_names(3);
    lab.muster("service status").success();
    lab.muster("scale n=3 --yes").success();
    has_names(2);
    lab.muster("plan --detailed-exitcode").success();
    let second = lab.service("tiles@2");
    describe("sleep 2");
    assert_says(&lab.muster("up").exits(3), "the update of tiles@1 failed and was rolled back");
    assert_eq!(lab.service("tiles@2"), second);
    lab.muster("service restart tiles").success();
    lab.restarted(&second);
}

const DIFFICULT: &str = r#"failover: { lease: 10s }
secrets: { key: "file:key" }
services:
  stubborn: { command: 'echo "key: $KEY"; exec perl /shared/app stubborn 99', stop_timeout: 200ms, secrets: { KEY: key } }
  polite: { command: sleep 9999, stop_command: touch /run/asked }
  noisy: { command: "head -c 30M /dev/zero; touch /run/written; sleep 9999", check: { interval: 1h } }
  heir: { command: "sleep 9999 & echo $! >/run/heir.pid; sleep 9999 & echo $! >/run/next.pid", pid_file: /run/heir.pid }"#;

#[test]
fn kills_are_reported_daemons_hand_over_and_logs_are_bounded_and_redacted() {
    let lab = Lab::new();
    lab.sandbox.write("key", "the-first-key");
    lab.describe("health: { command: '! cat /run/complaint' }", DIFFICULT);
    lab.muster("up").success();
    let heir = lab.service("heir");
    lab.shell("n-1", "old=$(cat /run/heir.pid); cp /run/next.pid /run/heir.pid; kill $old").success();
    lab.until("n-1", "test -e /run/written && test $(stat -c %s /var/lib/muster/services/noisy.log) -le $((8 << 20))");
    lab.sandbox.write("key", "the-second-key");
    lab.muster("up --yes").success();
    for line in ["status --json", "drift --json"] {
        assert_says(&lab.muster(line), "the former value of the secret `key`");
    }
    assert_says(&lab.muster("service logs stubborn").success(), "key: <secret>");
    assert_says(&lab.muster("service stop stubborn").success(), "was killed: it did not stop within 200 ms");
    lab.muster("service start stubborn").success();
    assert!(!lab.muster("status --json").stdout.contains("former value"));
    lab.muster("service stop polite").success();
    assert!(lab.service("polite")["last_incident"].is_null());
    lab.shell("n-1", "test -e /run/asked && echo refused the-first-key >/run/complaint").success();
    for line in ["status", "drift", "plan", "explain n-1"] {
        assert_says(&lab.muster(&format!("{line} --json")), "refused <secret>");
    }
    assert_eq!(lab.service("heir"), heir);
}

#[test]
fn new_copies_of_a_stopped_service_wait_and_down_sends_the_stop_signal() {
    let lab = Lab::new();
    let describe = |count: usize| {
        let service = format!("{{ command: exec perl /shared/app web 0, instances: {count} }}");
        lab.describe("count: 3", &format!("failover: {{ lease: 6s }}\nservices: {{ web: {service} }}"));
    };
    describe(2);
    lab.muster("up").success();
    lab.muster("service stop web").success();
    lab.sandbox.write("shared/events", "");
    describe(3);
    lab.muster("up").success();
    assert_eq!(lab.service("web@3")["state"], "stopped");
    lab.muster("service start web@3").success();
    let node = lab.node_of("web@3");
    lab.expect_events(&[&format!("web up {node}")]);
    lab.muster("down --yes").success();
    lab.expect_events(&[&format!("web TERM {node}"), &format!("web down {node}")]);
}

#[test]
fn an_update_that_fails_on_one_copy_is_rolled_back_on_all() {
    let lab = Lab::new();
    let describe = |count: usize, command: &str| {
        let service = format!("{{ command: '{command}; exec sleep 9999', instances: {count}, watch: 2s }}");
        lab.describe("count: 3", &format!("failover: {{ lease: 6s }}\nservices: {{ web: {service} }}"));
    };
    describe(2, "echo old >/run/version");
    lab.muster("up").success();
    describe(3, "echo new >/run/version; test $MUSTER_INSTANCE = web@2 && exit 1");
    assert_says(&lab.muster("up").exits(3), "the update of web@2 failed and was rolled back");
    lab.until("*", "grep -x old /run/version");
}
