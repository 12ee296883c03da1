//! Kills clients, the controller, nodes and servers while files are copied.

use std::time::Duration;

use muster_testkit::PATIENCE;
use muster_testkit::services::NodeProcesses;
use muster_testkit::storage::StorageServer;
use muster_testkit::{Running, count, figure, wait_for};
use nix::sys::signal::Signal;

use crate::{Lab, nodes};

/// Two parts.
const BYTES: usize = 9 << 20;
const FAULTS: [&str; 5] = ["client", "controller", "node", "source", "target"];

/// One copy each between the servers in the foreground and in the background, from a server to this machine, to a server, and to nodes.
fn lines(from: &StorageServer, to: &StorageServer, round: usize) -> [String; 5] {
    let (source, target) = (from.s3_url("lab/tree"), |name| to.s3_url(&format!("lab/{round}/{name}")));
    let lines = [
        format!("{source} {}", target("near")),
        format!("--background {source} {}", target("far")),
        format!("{source} down"),
        format!("tree {}", target("up")),
        "tree *:/srv/".to_owned(),
    ];
    lines.map(|line| format!("copy --bwlimit 20M {line}"))
}

/// Each file that has its name is complete. With `are_all`, all must be there.
fn check(lab: &Lab, to: &StorageServer, round: usize, are_all: bool) {
    let copies = ["near", "far", "up"].map(|name| to.s3_url(&format!("lab/{round}/{name}")));
    for copy in copies.iter().map(String::as_str).chain(["down"]) {
        let found = lab.muster(&format!("data check --exclude .muster-part-* tree {copy}"));
        assert!(
            found.code == 0 || (!are_all && found.stdout.lines().all(|line| line.starts_with("missing"))),
            "{found}"
        );
    }
    let (sums, ignore) =
        (lab.shell("cd tree; sha256sum *"), if are_all { "" } else { "ls $f >/dev/null 2>&1 || continue;" });
    let script = format!(
        "echo '{}' | while read s f; do f=/srv/tree/$f; {ignore} echo \"$s  $f\" | sha256sum -c || exit; done",
        sums.trim()
    );
    lab.sandbox.muster(&["exec", "*", "--", "sh", "-c", &script]).success();
}

#[test]
#[ignore = "soak data"]
fn transfers_complete_or_report_what_is_missing_and_leave_nothing_incomplete() {
    let (lab, mut from, mut to) = (nodes::cluster(3), StorageServer::s3(), StorageServer::s3());
    for (name, bytes) in [("large", BYTES), ("small", 70_000), ("empty", 0)] {
        lab.write(&format!("tree/{name}"), 1, bytes);
    }
    let [source, target] = [&from, &to].map(|server| server.s3_url("lab"));
    lab.shell(&format!("muster data mkdir {source}; muster data mkdir {target}; muster copy tree {source}/"));
    let (mut controller, rounds, mut repeated) = (lab.serve(&["--dry-run"]), count(FAULTS.len(), 40), 0);
    for round in 0..rounds {
        let (lines, fault) = (lines(&from, &to, round), FAULTS[round % FAULTS.len()]);
        let clients: Vec<Running> = lines.iter().map(|line| lab.start(line)).collect();
        // The moment of the fault, anywhere in the copies.
        std::thread::sleep(Duration::from_millis(100 + (round as u64 * 337) % 900));
        let node = format!("n-{}", round % 3 + 1);
        match fault {
            "client" => {
                clients.iter().filter(|client| client.is_running()).for_each(|client| client.signal(Signal::SIGKILL));
            }
            "controller" => {
                controller.kill();
                lab.kill_runner();
                controller = lab.serve(&["--dry-run"]);
            }
            "node" => {
                NodeProcesses::of(&lab.sandbox, &node).signal(Signal::SIGKILL, |_, _| true);
                // The supervisor may not have noticed the end yet.
                let has_ended = || lab.muster(&format!("exec {node} -- true")).stderr.contains("muster ").then_some(());
                wait_for("the end of the node", PATIENCE, has_ended);
                lab.muster(&format!("node start {node}")).success();
            }
            _ => {
                let server = if fault == "source" { &mut from } else { &mut to };
                server.kill();
                server.start();
            }
        }
        check(&lab, &to, round, false);
        for (client, line) in clients.into_iter().zip(&lines) {
            let ended = client.wait_within(PATIENCE);
            if ended.code != 0 {
                assert!(fault == "client" || ended.stderr.contains("error: "), "{ended}");
                lab.muster(line).success();
                repeated += 1;
            }
        }
        lab.muster("data transfer wait").success();
        check(&lab, &to, round, true);
        assert_eq!(to.open_uploads(), 0, "after round {round}");
        assert_eq!(lab.shell("find down -name '.*'; muster exec '*' -- find /srv/tree -name '.*'"), "");
        lab.shell(&format!("rm -r down; muster exec '*' -- rm -r /srv/tree; muster data rm -r --yes {target}/{round}"));
    }
    controller.kill();
    figure("transfers", rounds * 5);
    figure("kills", rounds);
    figure("transfers-repeated", repeated);
}
