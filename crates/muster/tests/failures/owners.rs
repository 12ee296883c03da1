//! States that were lost, restored, deleted by hand, or used by two processes.

use std::time::Duration;

use muster_testkit::{Sandbox, Traces, require_nodes, wait_for};
use nix::sys::signal::Signal;

const FILE: &str = "cluster: mine\ngroups:\n  web:\n    count: 2\n    files: { /etc/motd: hello }\n";

fn cluster() -> Sandbox {
    let place = Sandbox::new(env!("CARGO_BIN_EXE_muster"));
    place.write("cluster.yaml", FILE);
    place
}

/// Simulates that the state was deleted, or that its disk has failed.
fn lose_the_state(place: &Sandbox) {
    for ending in ["", "-wal", "-shm"] {
        fs_err::remove_file(place.state().join(format!("muster.db{ending}"))).ok();
    }
}

fn machines(place: &Sandbox) -> Vec<String> {
    let status = place.muster(&["status", "mine", "--json"]).success().json();
    status["nodes"].as_array().unwrap().iter().map(|node| node["id"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_lost_state_is_rebuilt_from_what_the_machines_carry() {
    require_nodes();
    let place = cluster();
    let before = place.traces();
    // Several leases, so that the nodes have accepted orders of a generation that a new state does not know.
    for text in ["one", "two", "hello"] {
        place.write("cluster.yaml", &FILE.replace("hello", text));
        place.muster(&["up"]).success();
    }
    let made = machines(&place);
    lose_the_state(&place);
    place.muster(&["status", "mine"]).exits(1);
    let adopted = place.muster(&["adopt"]).success().stderr;
    assert!(adopted.contains("recovered: web-[1-2]"), "{adopted}");
    assert_eq!(machines(&place), made);
    assert_eq!(place.muster(&["exec", "-c", "mine", "*", "--", "true"]).success().code, 0);
    lose_the_state(&place);
    place.muster(&["adopt", "--file", "cluster.yaml"]).success();
    place.muster(&["plan", "--detailed-exitcode"]).success();
    assert_eq!(machines(&place), made);
    // A cluster without a record can still be removed with its machines.
    lose_the_state(&place);
    place.muster(&["down", "mine", "--yes"]).success();
    assert_eq!(before.number("process"), place.traces().number("process"));
}

#[test]
fn a_backup_brings_back_state_and_keys_and_overwrites_nothing() {
    require_nodes();
    let place = cluster();
    place.muster(&["up"]).success();
    let made = machines(&place);
    place.muster(&["backup", "safe.muster-backup"]).success();
    let backup = place.work().join("safe.muster-backup");
    assert_eq!(
        std::os::unix::fs::PermissionsExt::mode(&fs_err::metadata(&backup).unwrap().permissions()) & 0o777,
        0o600
    );
    place.muster(&["backup", "safe.muster-backup"]).exits(64);
    let refused = place.muster(&["restore", "safe.muster-backup"]).exits(64).stderr;
    assert!(refused.contains("mine already exists"), "{refused}");
    // Without the keys, neither keys nor nodes are created again; the backup restores only the keys.
    let keys = place.documents().at("clusters/mine");
    keys.clear().unwrap();
    place.muster(&["status", "mine"]).exits(1);
    let refused = place.muster(&["up"]).exits(1).stderr;
    assert!(
        refused.contains("the keys of cluster mine are missing") && refused.contains("muster down mine"),
        "{refused}"
    );
    place.muster(&["restore", "safe.muster-backup"]).success();
    place.muster(&["up"]).success();
    assert_eq!(machines(&place), made);
    // Changed after the backup, so that the nodes have accepted newer orders than it contains.
    place.write("cluster.yaml", &FILE.replace("hello", "later"));
    place.muster(&["up"]).success();
    lose_the_state(&place);
    keys.clear().unwrap();
    for command in ["up", "adopt", "down"] {
        let refused = place.muster(&[command]).exits(1).stderr;
        assert!(
            refused.contains("the keys of cluster mine are missing") && refused.contains("muster sweep"),
            "{refused}"
        );
    }
    let restored = place.muster(&["restore", "safe.muster-backup"]).success().stderr;
    assert!(restored.contains("mine: 2 nodes restored"), "{restored}");
    assert_eq!(machines(&place), made);
    // The saved cluster file was restored, too, and is used if the original is missing.
    let file = place.work().join("cluster.yaml");
    fs_err::rename(&file, file.with_extension("away")).unwrap();
    let drifted = place.muster(&["drift", "mine"]).success().stdout;
    assert!(drifted.contains("web-1"), "{drifted}");
    fs_err::rename(file.with_extension("away"), &file).unwrap();
    place.muster(&["up"]).success();
    assert_eq!(place.muster(&["exec", "web-1", "--", "cat", "/etc/motd"]).success().stdout, "later");
    assert_eq!(machines(&place), made);
    let nonsense = place.write("nonsense", "no backup");
    place.muster(&["restore", nonsense.to_str().unwrap()]).exits(65);
    place.muster(&["down", "--yes"]).success();
}

#[test]
fn nodes_whose_folder_was_removed_by_hand_are_found_and_ended() {
    require_nodes();
    let place = cluster();
    let before = place.traces();
    place.muster(&["up"]).success();
    fs_err::remove_dir_all(place.state()).unwrap();
    let found = place.muster(&["sweep", "--dry-run"]).exits(2).stdout;
    assert!(found.contains("web-1") && found.contains("whose folder was deleted"), "{found}");
    place.muster(&["sweep", "--yes"]).success();
    for kind in ["process", "namespace", "cgroup", "mount"] {
        assert_eq!(before.number(kind), place.traces().number(kind), "{kind}");
    }
    place.muster(&["sweep", "--dry-run"]).success();
}

#[test]
fn a_process_that_was_stopped_past_its_lease_changes_nothing_when_it_continues() {
    require_nodes();
    let place = cluster();
    place.write("cluster.yaml", "cluster: mine\ngroups:\n  web:\n    cloud_init:\n      runcmd: [ 'until test -e /srv/go; do sleep 0.05; done' ]\n");
    let mut first = place.start(&["up", "--jsonl"]);
    first.wait_line(Duration::from_mins(1), |line| line.contains("runcmd[0]")).unwrap();
    first.signal(Signal::SIGSTOP);
    let refused = place.muster(&["up"]).exits(5).stderr;
    assert!(refused.contains("is being changed by process"), "{refused}");
    place.muster(&["exec", "web-1", "--", "touch", "/srv/go"]).success();
    // Waits until the lease has expired; then another process continues the work of the first one.
    wait_for("the lease to end", Duration::from_mins(2), || (place.muster(&["up"]).code == 0).then_some(()));
    let made = machines(&place);
    first.signal(Signal::SIGCONT);
    let ended = first.wait().exits(5);
    assert!(ended.stdout.contains("the lease of cluster mine was lost"), "{ended}");
    assert_eq!(machines(&place), made);
    place.muster(&["plan", "--detailed-exitcode"]).success();
    place.muster(&["down", "--yes"]).success();
}

#[test]
fn one_file_makes_several_clusters() {
    require_nodes();
    let place = cluster();
    let before = place.traces();
    place.muster(&["up", "cluster.yaml", "--name", "other"]).success();
    place.muster(&["plan", "--detailed-exitcode"]).exits(2);
    place.muster(&["drift", "other"]).success();
    place.muster(&["down", "other", "--yes"]).success();
    Traces::assert_same(&before, &place.traces());
}

#[test]
fn a_backup_is_restored_under_another_path() {
    require_nodes();
    let place = cluster();
    let before = place.traces();
    muster_testkit::recovery::survives_the_loss_of_its_state(&place);
    Traces::assert_same(&before, &place.traces());
}
