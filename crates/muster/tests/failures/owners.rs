//! States that were lost, restored, deleted by hand, or used by two processes.

use std::time::Duration;

use muster_testkit::{Sandbox, Traces, program, require_nodes, wait_for};
use nix::sys::signal::Signal;

const FILE: &str = "cluster: mine\ngroups:\n  web:\n    count: 2\n    files: { /etc/motd: hello }\n";

fn cluster() -> Sandbox {
    let sandbox = Sandbox::new(program!());
    sandbox.write("cluster.yaml", FILE);
    sandbox
}

/// Simulates that the state was deleted, or that its disk has failed.
fn lose_the_state(sandbox: &Sandbox) {
    for ending in ["", "-wal", "-shm"] {
        fs_err::remove_file(sandbox.state().join(format!("muster.db{ending}"))).ok();
    }
}

fn machines(sandbox: &Sandbox) -> Vec<String> {
    let status = sandbox.muster(&["status", "mine", "--json"]).success().json();
    status["nodes"].as_array().unwrap().iter().map(|node| node["id"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_lost_state_is_rebuilt_from_what_the_machines_carry() {
    require_nodes();
    let sandbox = cluster();
    let before = sandbox.traces();
    // Several leases, so that the nodes have accepted orders of a generation that a new state does not know.
    for text in ["one", "two", "hello"] {
        sandbox.write("cluster.yaml", &FILE.replace("hello", text));
        sandbox.muster(&["up"]).success();
    }
    let made = machines(&sandbox);
    lose_the_state(&sandbox);
    sandbox.muster(&["status", "mine"]).exits(1);
    let adopted = sandbox.muster(&["state", "adopt"]).success().stderr;
    assert!(adopted.contains("recovered: web-[1-2]"), "{adopted}");
    assert_eq!(machines(&sandbox), made);
    assert_eq!(sandbox.muster(&["exec", "-c", "mine", "*", "--", "true"]).success().code, 0);
    lose_the_state(&sandbox);
    sandbox.muster(&["state", "adopt", "--file", "cluster.yaml"]).success();
    sandbox.muster(&["plan", "--detailed-exitcode"]).success();
    assert_eq!(machines(&sandbox), made);
    // A cluster without a record can still be removed with its machines.
    lose_the_state(&sandbox);
    sandbox.muster(&["down", "mine", "--yes"]).success();
    assert_eq!(before.number("process"), sandbox.traces().number("process"));
}

#[test]
fn a_backup_brings_back_state_and_keys_and_overwrites_nothing() {
    require_nodes();
    let sandbox = cluster();
    sandbox.muster(&["up"]).success();
    let made = machines(&sandbox);
    sandbox.muster(&["state", "backup", "safe.muster-backup"]).success();
    let backup = sandbox.work().join("safe.muster-backup");
    assert_eq!(
        std::os::unix::fs::PermissionsExt::mode(&fs_err::metadata(&backup).unwrap().permissions()) & 0o777,
        0o600
    );
    sandbox.muster(&["state", "backup", "safe.muster-backup"]).exits(64);
    let refused = sandbox.muster(&["state", "restore", "safe.muster-backup"]).exits(64).stderr;
    assert!(refused.contains("mine already exists"), "{refused}");
    // Without the keys, neither keys nor nodes are created again; the backup restores only the keys.
    let keys = sandbox.documents().at("clusters/mine");
    keys.clear().unwrap();
    sandbox.muster(&["status", "mine"]).exits(1);
    let refused = sandbox.muster(&["up"]).exits(1).stderr;
    assert!(
        refused.contains("the keys of cluster mine are missing") && refused.contains("muster down mine"),
        "{refused}"
    );
    sandbox.muster(&["state", "restore", "safe.muster-backup"]).success();
    sandbox.muster(&["up"]).success();
    assert_eq!(machines(&sandbox), made);
    // Changed after the backup, so that the nodes have accepted newer orders than it contains.
    sandbox.write("cluster.yaml", &FILE.replace("hello", "later"));
    sandbox.muster(&["up"]).success();
    lose_the_state(&sandbox);
    keys.clear().unwrap();
    for command in [&["up"][..], &["state", "adopt"], &["down"]] {
        let refused = sandbox.muster(command).exits(1).stderr;
        assert!(
            refused.contains("the keys of cluster mine are missing") && refused.contains("muster state sweep"),
            "{refused}"
        );
    }
    let restored = sandbox.muster(&["state", "restore", "safe.muster-backup"]).success().stderr;
    assert!(restored.contains("mine: 2 nodes restored"), "{restored}");
    assert_eq!(machines(&sandbox), made);
    // The saved cluster file was restored, too, and is used if the original is missing.
    let file = sandbox.work().join("cluster.yaml");
    fs_err::rename(&file, file.with_extension("away")).unwrap();
    let drifted = sandbox.muster(&["drift", "mine"]).success().stdout;
    assert!(drifted.contains("web-1"), "{drifted}");
    fs_err::rename(file.with_extension("away"), &file).unwrap();
    sandbox.muster(&["up"]).success();
    assert_eq!(sandbox.muster(&["exec", "web-1", "--", "cat", "/etc/motd"]).success().stdout, "later");
    assert_eq!(machines(&sandbox), made);
    let nonsense = sandbox.write("nonsense", "no backup");
    sandbox.muster(&["state", "restore", nonsense.to_str().unwrap()]).exits(65);
    sandbox.muster(&["down", "--yes"]).success();
}

#[test]
fn nodes_whose_folder_was_removed_by_hand_are_found_and_ended() {
    require_nodes();
    let sandbox = cluster();
    let before = sandbox.traces();
    sandbox.muster(&["up"]).success();
    fs_err::remove_dir_all(sandbox.state()).unwrap();
    let found = sandbox.muster(&["state", "sweep", "--dry-run"]).exits(2).stdout;
    assert!(found.contains("web-1") && found.contains("whose folder was deleted"), "{found}");
    sandbox.muster(&["state", "sweep", "--yes"]).success();
    for kind in ["process", "namespace", "cgroup", "mount"] {
        assert_eq!(before.number(kind), sandbox.traces().number(kind), "{kind}");
    }
    sandbox.muster(&["state", "sweep", "--dry-run"]).success();
}

#[test]
#[ignore = "soak long"]
fn a_process_that_was_stopped_past_its_lease_changes_nothing_when_it_continues() {
    require_nodes();
    let sandbox = cluster();
    sandbox.write("cluster.yaml", "cluster: mine\ngroups:\n  web:\n    cloud_init:\n      runcmd: [ 'until test -e /srv/go; do sleep 0.05; done' ]\n");
    let mut first = sandbox.start(&["up", "--jsonl"]);
    first.wait_line(Duration::from_mins(1), |line| line.contains("runcmd[0]")).unwrap();
    first.signal(Signal::SIGSTOP);
    let refused = sandbox.muster(&["up"]).exits(5).stderr;
    assert!(refused.contains("is being changed by process"), "{refused}");
    sandbox.muster(&["exec", "web-1", "--", "touch", "/srv/go"]).success();
    // Waits until the lease has expired; then another process continues the work of the first one.
    wait_for("the lease to end", Duration::from_mins(2), || (sandbox.muster(&["up"]).code == 0).then_some(()));
    let made = machines(&sandbox);
    first.signal(Signal::SIGCONT);
    let ended = first.wait().exits(5);
    assert!(ended.stdout.contains("the lease of cluster mine was lost"), "{ended}");
    assert_eq!(machines(&sandbox), made);
    sandbox.muster(&["plan", "--detailed-exitcode"]).success();
    sandbox.muster(&["down", "--yes"]).success();
}

#[test]
fn one_file_makes_several_clusters() {
    require_nodes();
    let sandbox = cluster();
    let before = sandbox.traces();
    sandbox.muster(&["up", "cluster.yaml", "--name", "other"]).success();
    sandbox.muster(&["plan", "--detailed-exitcode"]).exits(2);
    sandbox.muster(&["drift", "other"]).success();
    sandbox.muster(&["down", "other", "--yes"]).success();
    Traces::assert_same(&before, &sandbox.traces());
}

#[test]
fn a_backup_is_restored_under_another_path() {
    require_nodes();
    let sandbox = cluster();
    let before = sandbox.traces();
    muster_testkit::recovery::survives_the_loss_of_its_state(&sandbox);
    Traces::assert_same(&before, &sandbox.traces());
}
