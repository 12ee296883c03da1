//! The conversion of released states to documents, and released backups.
//!
//! `released/9ac127e.tar.gz` has the state folder and the working folder of the program at that commit, without
//! `local/skeleton` and consoles. Its cluster has a generated secret and a service. The commands were:
//!
//! ```text
//! muster up --yes; muster exec web-1 -- cp /etc/key /srv/key; muster stop --yes
//! muster serve --dry-run &
//! muster task submit --name waiting -- true; muster task schedule add nightly '30 2 * * *' -- echo backup
//! muster operator add anna --role read; muster state backup old.muster-backup
//! ```

use std::collections::BTreeMap;
use std::process::Command;

use muster_stdx::{FileLock, LockMode};
use muster_store_sql::KeptFile;
use muster_testkit::{PATIENCE, Running, Sandbox, program, require_nodes};
use nix::sys::signal::Signal;

const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/failures/released/9ac127e.tar.gz");

fn new_sandbox() -> Sandbox {
    require_nodes();
    let sandbox = Sandbox::new(program!());
    unpack(&sandbox);
    crate::released::renew_certificates(&sandbox.state().join("clusters/old"));
    sandbox
}

fn unpack(sandbox: &Sandbox) {
    assert!(Command::new("tar").args(["-xzf", ARCHIVE, "-C"]).arg(sandbox.root()).status().unwrap().success());
}

#[track_caller]
fn says(sandbox: &Sandbox, command: &str, words: &str) {
    let output = sandbox.muster(&command.split(' ').collect::<Vec<_>>()).success();
    assert!(output.stdout.contains(words) || output.stderr.contains(words), "`{words}` is missing: {output}");
}

fn serve(sandbox: &Sandbox) -> Running {
    let mut serve = sandbox.start(&["serve", "--jsonl", "--dry-run", "--listen", "127.0.0.1:0"]);
    assert!(serve.wait_line(PATIENCE, |_| true).is_some(), "{}", serve.stderr());
    serve
}

fn stop(serve: Running) {
    serve.signal(Signal::SIGTERM);
    serve.wait().success();
}

fn contents(sandbox: &Sandbox) -> BTreeMap<String, Vec<u8>> {
    sandbox.documents().list().unwrap().into_iter().map(|found| (found.name, found.content)).collect()
}

fn keep_only_the_disks(sandbox: &Sandbox) {
    let (disks, aside) = (sandbox.state().join("clusters/old/local"), sandbox.root().join("disks"));
    fs_err::rename(&disks, &aside).unwrap();
    fs_err::remove_dir_all(sandbox.state()).unwrap();
    fs_err::create_dir_all(disks.parent().unwrap()).unwrap();
    fs_err::rename(aside, disks).unwrap();
}

fn assert_only_starts(sandbox: &Sandbox, file: &str, nodes: usize) {
    let plan = sandbox.muster(&["plan", file, "--json"]).success().json();
    let verbs: Vec<&str> = plan["actions"].as_array().unwrap().iter().filter_map(|one| one["verb"].as_str()).collect();
    assert_eq!(verbs, vec!["start"; nodes], "{plan}");
}

fn assert_complete(sandbox: &Sandbox) {
    assert_only_starts(sandbox, "cluster.yaml", 1);
    says(sandbox, "operator ls", "anna");
    says(sandbox, "audit old", "cp /etc/key");
    fs_err::rename(sandbox.work().join("cluster.yaml"), sandbox.work().join("moved.yaml")).unwrap();
    sandbox.muster(&["start", "old"]).success();
    let refused = sandbox.muster(&["up", "moved.yaml"]).exits(1);
    assert!(refused.stderr.contains("/etc/key has a secret"), "{refused}");
    let recipe = fs_err::read_to_string(sandbox.work().join("recipes/keyed/recipe.yaml")).unwrap();
    sandbox.write("recipes/keyed/recipe.yaml", &recipe.replace("key.j2", "key.j2, mode: '0600'"));
    sandbox.muster(&["up", "moved.yaml"]).success();
    sandbox.muster(&["exec", "web-1", "--", "cmp", "/etc/key", "/srv/key"]).success();
    says(sandbox, "service status", "clock");
}

#[test]
fn a_released_state_is_converted_and_its_backup_has_the_queue() {
    let sandbox = new_sandbox();
    let exported = || fs_err::read(sandbox.state().join("controller/pki/ca.crt")).unwrap();
    let certificate = exported();
    fs_err::write(sandbox.state().join("serve.token"), "the token of the clients").unwrap();
    let controller = serve(&sandbox);
    says(&sandbox, "state backup new", "tasks and schedules");
    stop(controller);
    keep_only_the_disks(&sandbox);
    says(&sandbox, "state restore new --yes", "Tasks and schedules restored");
    let controller = serve(&sandbox);
    says(&sandbox, "task ls", "waiting");
    says(&sandbox, "task schedule ls", "30 2 * * *");
    stop(controller);
    assert_eq!(exported(), certificate);
    assert!(sandbox.state().join("serve.token").exists());
    assert_complete(&sandbox);
}

#[test]
fn a_preview_converts_nothing_and_the_conversion_names_its_copy_of_both_databases() {
    let sandbox = new_sandbox();
    let format = |name: &str| {
        let file = rusqlite::Connection::open(sandbox.state().join(name)).unwrap();
        file.pragma_query_value(None, "user_version", |row| row.get::<_, u32>(0)).unwrap()
    };
    let released = ["muster.db", "tasks/tasks.db"].map(format);
    says(&sandbox, "upgrade --dry-run", "Any other command converts the state");
    says(&sandbox, "upgrade --dry-run", "old: no agent answers");
    assert_eq!(["muster.db", "tasks/tasks.db"].map(format), released);
    assert!(!sandbox.state().join("before-format-3").exists());

    says(&sandbox, "ls", "before-format-3");
    stop(serve(&sandbox));
    assert_eq!(["before-format-3/muster.db", "before-format-3/tasks/tasks.db"].map(format), released);
}

#[test]
fn a_backup_of_9ac127e_is_restored() {
    let sandbox = new_sandbox();
    keep_only_the_disks(&sandbox);
    says(&sandbox, "state restore old.muster-backup --yes", "old: 1 nodes restored");
    assert_complete(&sandbox);
}

/// That version wrote its database, with a table of these files.
#[test]
fn a_backup_of_b4b516b_is_restored() {
    require_nodes();
    let sandbox = crate::released::new_sandbox();
    let file = sandbox.work().join("saved");
    muster_store_sql::snapshot(&sandbox.state().join("muster.db"), &file).unwrap();
    let backup = rusqlite::Connection::open(file).unwrap();
    backup.execute_batch("CREATE TABLE kept_file (path TEXT PRIMARY KEY, content BLOB NOT NULL) STRICT").unwrap();
    let parts = ["clusters/old/pki", "clusters/old/made-from", "controller/pki", "controller/operators.json"];
    let found = Command::new("find").args(parts).args(["-type", "f"]).current_dir(sandbox.state()).output().unwrap();
    for path in String::from_utf8(found.stdout).unwrap().lines() {
        backup
            .execute("INSERT INTO kept_file VALUES (?1, ?2)", (path, fs_err::read(sandbox.state().join(path)).unwrap()))
            .unwrap();
    }
    keep_only_the_disks(&sandbox);
    says(&sandbox, "state restore saved --yes", "old: 4 nodes restored");
    says(&sandbox, "operator ls", "admin");
    assert_only_starts(&sandbox, "old.yaml", 4);
}

#[test]
fn the_conversion_continues_after_it_has_stopped_at_any_file() {
    let sandbox = new_sandbox();
    let old = muster_store_sql::kept_files(&sandbox.work().join("old.muster-backup")).unwrap();
    says(&sandbox, "audit old", "cp /etc/key");
    let expected = contents(&sandbox);
    let copy = sandbox.state().join("before-format-3");
    let copies = old.iter().map(|file| copy.join(&file.path));
    for obstacle in copies.chain([copy.join("muster.db"), sandbox.state().join("documents.db")]) {
        fs_err::remove_dir_all(sandbox.state()).unwrap();
        unpack(&sandbox);
        // A folder in place of a file ends the conversion at that write, and nothing is undone.
        fs_err::create_dir_all(&obstacle).unwrap();
        sandbox.muster(&["operator", "ls"]).exits(1);
        fs_err::remove_dir(&obstacle).unwrap();
        for command in [sandbox.start(&["operator", "ls"]), sandbox.start(&["audit", "old"])] {
            command.wait().success();
        }
        assert!(contents(&sandbox) == expected, "{}", obstacle.display());
        assert!(old.iter().all(|KeptFile { path, content }| fs_err::read(copy.join(path)).unwrap() == *content));
        let database = rusqlite::Connection::open(copy.join("muster.db")).unwrap();
        assert_eq!(database.pragma_query_value(None, "user_version", |row| row.get(0)), Ok(2));
        assert!(!sandbox.state().join("clusters/old/pki").exists());
    }
}

#[test]
fn the_conversion_waits_for_an_old_controller_and_stops_old_writers() {
    let sandbox = new_sandbox();
    let controller = fs_err::File::open(sandbox.state().join("controller/lock")).unwrap();
    let controller = FileLock::acquire(controller, LockMode::Exclusive).unwrap();
    let writer = rusqlite::Connection::open(sandbox.state().join("muster.db")).unwrap();
    let release_leases = || writer.execute("UPDATE lease SET held = NULL", ());
    let refused = sandbox.muster(&["ls"]).exits(5);
    assert!(refused.stderr.contains("restart `muster serve`"), "{refused}");
    assert!(release_leases().is_ok() && contents(&sandbox).is_empty());
    drop(controller);
    says(&sandbox, "ls", "old");
    assert!(release_leases().is_err());
}
