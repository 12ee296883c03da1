//! Compares every document that `--json` prints with its published schema, in `Output::json`.

use std::collections::BTreeSet;
use std::path::Path;

use muster_testkit::{PATIENCE, require_nodes, wait_for};
use serde_json::Value;

use crate::{Serving, new_sandbox};

const FILE: &str = r#"cluster: shown
on: { "user:deploy": "true", "query:load": uptime }
groups:
  web: { count: 2, recipe: hello }
"#;
const PUBLISHED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/output.schema.json");

/// Commands that return immediately, in an order in which all of them succeed.
const COMMANDS: [(&str, &str); 69] = [
    ("audit", "audit"),
    ("backup", "state backup kept.muster-backup"),
    ("state-info", "state info"),
    ("ca-create", "ca create lab"),
    ("ca-issue", "ca issue lab --host www.lab.example --out www"),
    ("ca-crl", "ca crl lab"),
    ("ca-export", "ca export lab --out trust"),
    ("ca-ls", "ca ls"),
    ("ca-show", "ca show lab"),
    ("ca-verify", "ca verify lab www/cert.pem"),
    ("access-allow", "access show alice"),
    ("context-ls", "context ls"),
    ("copy", "copy cluster.yaml web-1:/tmp/"),
    ("doctor", "doctor"),
    ("down-dry-run", "down --dry-run"),
    ("drift", "drift"),
    ("drift-unmanaged", "drift --unmanaged"),
    ("upgrade-dry-run", "upgrade --dry-run"),
    ("event", "gossip event deploy"),
    ("exec", "exec web-1 -- true"),
    ("explain", "explain web-1"),
    ("explain", "explain"),
    ("extend", "extend 1h"),
    ("fmt", "file fmt --check"),
    ("history", "history --diff"),
    ("plan", "rollback --dry-run 1"),
    ("hosts", "node addresses"),
    ("image-ls", "image ls"),
    ("image-prune", "image prune --yes"),
    ("info", "gossip info"),
    ("init", "init --name new --recipe none --count 1 -o new.yaml"),
    ("keys-list", "gossip keys list"),
    ("keys-rotate", "gossip keys rotate"),
    ("ls", "ls"),
    ("members", "gossip members"),
    ("node-accept-data", "node accept-data web-1 --yes"),
    ("node-away", "node away web-1"),
    ("node-back", "node back web-1"),
    ("node-kept-ls", "node kept ls web-1"),
    ("node-silence", "node silence web-1"),
    ("node-snapshot-ls", "node snapshot ls web-1"),
    ("nodes-expand", "node set expand web-[1-3]"),
    ("operator-add", "operator add laptop --role operate"),
    ("operator-ls", "operator ls"),
    ("plan", "plan"),
    ("query", "gossip query load"),
    ("reachability", "gossip reachability"),
    ("recipe-ls", "recipe ls"),
    ("recipe-new", "recipe new mine"),
    ("recipe-show", "recipe show slurm/head"),
    ("render", "file render"),
    ("setup-links", "compat setup-links ."),
    ("status", "status"),
    ("sweep", "state sweep --dry-run"),
    ("tags", "gossip tags"),
    ("task-submit", "task submit -- echo text"),
    ("task-wait", "task wait last"),
    ("task-explain", "task explain last"),
    ("task-forecast", "task forecast"),
    ("task-items", "task items last"),
    ("task-ls", "task ls"),
    ("task-schedule-ls", "task schedule ls"),
    ("task-show", "task show last"),
    ("task-stats", "task stats"),
    ("task-workers", "task workers"),
    ("top", "top"),
    ("validate", "validate"),
    ("volume-ls", "volume ls"),
    ("adopt", "state adopt shown"),
];

/// These need more than a cluster, and are covered by other tests.
const ELSEWHERE: [&str; 32] = [
    "chaos",
    "chaos-line",
    "data-backups-run",
    "data-check",
    "data-ls",
    "desktop",
    "doctor-hosts",
    "image-build-line",
    "image-import",
    "image-rm",
    "import-flock",
    "import-occopus",
    "logs-journal",
    "logs-journal-line",
    "metal-bmc",
    "metal-discover",
    "metal-rollback",
    "node-update-dry-run",
    "notify-test",
    "play",
    "recipe-add",
    "recipe-connect",
    "recipe-test",
    "service-add",
    "service-logs",
    "transfer-cancel",
    "vpn-invite",
    "vpn-invite-cancel",
    "vpn-join",
    "vpn-peer-add",
    "vpn-peer-ls",
    "vpn-status",
];

#[test]
fn whatever_is_printed_is_as_published() {
    require_nodes();
    let sandbox = new_sandbox();
    sandbox.write("cluster.yaml", FILE);
    let mut seen: BTreeSet<&str> = ELSEWHERE.into();
    let serving = Serving::start(&sandbox, &[]);
    let worker = sandbox.start(&["worker"]);
    sandbox.muster(&["up", "--json"]).success().json();
    // Nodes need some time to measure their round-trip times.
    let rtt = || Some(sandbox.muster(&["gossip", "rtt", "web-1", "--json"])).filter(|output| output.code == 0);
    wait_for("a ping to be answered", PATIENCE, rtt).json();
    sandbox.muster(&["task", "schedule", "add", "yearly", "0 0 1 1 *", "--", "true"]).success();
    for (name, words) in COMMANDS {
        let words: Vec<&str> = ["--json"].into_iter().chain(words.split(' ')).collect();
        sandbox.muster(&words).success().json();
        seen.insert(name);
    }
    for words in [&["exec", "web-1", "--", "echo", "text"][..], &["logs", "web-1"], &["logs"], &["task", "logs", "1"]] {
        let output = sandbox.muster(&[&["--jsonl"], words].concat()).success();
        assert!(!output.json_lines().is_empty(), "{output}");
    }
    let mut monitor = sandbox.start(&["gossip", "monitor", "--json"]);
    wait_for("somebody to watch", PATIENCE, || monitor.stderr().contains("Watching").then_some(()));
    sandbox.muster(&["gossip", "event", "deploy"]).success();
    monitor.wait_line(PATIENCE, |_| true).unwrap();
    monitor.kill().json_lines();
    let mut forward = sandbox.start(&["forward", "web-1", "0:80", "--json"]);
    forward.wait_line(PATIENCE, |_| true).unwrap();
    forward.kill().json();
    let mut open = sandbox.start(&["open", "--no-browser", "--json"]);
    open.wait_line(PATIENCE, |_| true).unwrap();
    open.kill().json();
    sandbox.muster(&["status", "nowhere", "--json"]).exits(1).json();
    sandbox.muster(&["down", "--yes", "--json"]).success().json();
    sandbox.muster(&["state", "backups", ".", "--json"]).success().json();
    sandbox.muster(&["state", "verify", "kept.muster-backup", "--json"]).success().json();
    sandbox.muster(&["state", "restore", "kept.muster-backup", "--yes", "--json"]).success().json();
    worker.kill();
    serving.end().success().json_lines();

    seen.extend([
        "error",
        "exec-line",
        "forward",
        "logs",
        "monitor",
        "open",
        "restore",
        "state-backups",
        "state-verify",
        "rtt",
        "serve",
        // In the tests of plug-ins.
        "provider-test",
        // In `shared`, which has a database.
        "state-move",
        "task-logs",
        "up",
        "up-line",
    ]);
    let published: Value = serde_json::from_str(&fs_err::read_to_string(Path::new(PUBLISHED)).unwrap()).unwrap();
    // Types have capitalised definitions, and further names of a document refer to its first one.
    let documents = published["$defs"].as_object().unwrap().iter().filter(|(name, definition)| {
        name.starts_with(|letter: char| letter.is_ascii_lowercase()) && definition.get("$ref").is_none()
    });
    let documents: BTreeSet<&str> = documents.map(|(name, _)| name.as_str()).collect();
    seen.retain(|name| published["$defs"][name].get("$ref").is_none());
    assert_eq!(documents, seen);
}
