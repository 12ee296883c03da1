//! A state in the format of version 0.5 is converted by its first use. The soak `upgrade` tests this with the real releases.

use std::process::Command;

use muster_stdx::{FileLock, LockMode};
use muster_testkit::{PATIENCE, Postgres, Running, Sandbox, program, require_nodes};
use nix::sys::signal::Signal;
use rusqlite::Connection;

const FILE: &str = "cluster: lab\ngroups:\n  web: { count: 1..2 }\n";
const BACKUP: &str = "before-format-5/state.muster-backup";
const USES: [&str; 7] =
    ["ls", "status", "plan", "operator ls", "ca create lab", "state backup saved", "scale web=2 --yes"];
/// A record of health without the list of failing checks, which a step of the conversion fills in.
const HEALTH: &str = r#"{"at": "2126-01-01T00:00:00Z", "generation": 0, "conditions": [
    {"kind": "node", "name": "web-1", "state": "failed", "cause": "a health check fails: port 80", "remedy": ""}]}"#;
const SERVE: [&str; 5] = ["serve", "--jsonl", "--dry-run", "--listen", "127.0.0.1:0"];

type Lab = muster_testkit::Lab<Store>;

/// The state is in files unless there is a database.
struct Store {
    postgres: Option<Postgres>,
}

fn running_cluster(postgres: Option<Postgres>) -> Lab {
    require_nodes();
    let sandbox = match &postgres {
        Some(postgres) => postgres.configure(Sandbox::new(program!())),
        None => Sandbox::new(program!()),
    };
    sandbox.write("cluster.yaml", FILE);
    sandbox.muster(&["up", "--yes"]).success();
    Lab::with(sandbox, Store { postgres })
}

fn database(lab: &Lab, name: &str) -> Connection {
    Connection::open(lab.sandbox.state().join(name)).unwrap()
}

fn undo_conversion(lab: &Lab) {
    if let Some(postgres) = &lab.postgres {
        let undo = "ALTER TABLE muster.lease DROP format; ALTER TABLE muster.lease ADD format bigint;
                    DROP TABLE muster.unconverted; UPDATE muster.migration SET applied = 2 WHERE part IN (1, 2)";
        postgres.psql("muster", undo);
    } else {
        let undo = "ALTER TABLE lease DROP format; ALTER TABLE lease ADD format INTEGER;
                    DROP TABLE unconverted; PRAGMA user_version = 4";
        database(lab, "muster.db").execute_batch(undo).unwrap();
        database(lab, "documents.db").execute_batch("PRAGMA user_version = 2").unwrap();
    }
}

/// Whether 0.5 would open the records, and the documents.
fn is_of_0_5(lab: &Lab) -> [bool; 2] {
    match &lab.postgres {
        Some(postgres) => [1, 2].map(|part| {
            postgres.psql("muster", &format!("SELECT applied FROM muster.migration WHERE part = {part}")) == "2"
        }),
        None => [("muster.db", 4), ("documents.db", 2)].map(|(name, version)| format_of(lab, name) == version),
    }
}

fn format_of(lab: &Lab, name: &str) -> u32 {
    database(lab, name).pragma_query_value(None, "user_version", |row| row.get(0)).unwrap()
}

fn has_converted_health(lab: &Lab) -> bool {
    let health: serde_json::Value = lab.sandbox.documents().json("clusters/lab/health").unwrap().unwrap();
    health["conditions"][0]["failing_checks"][0] == "port 80"
}

fn assert_each_use_converts(lab: &Lab, stop_old_controller: impl FnOnce()) {
    undo_conversion(lab);
    for line in USES.into_iter().chain([SERVE.join(" ").as_str()]) {
        let refused = lab.muster(line).exits(5);
        assert!(refused.to_string().contains("stop all controllers"), "{refused}");
    }
    let preview = lab.muster("upgrade --dry-run").success().stdout;
    assert!(preview.contains(BACKUP) && preview.contains("lab: all agents are up to date"), "{preview}");
    assert_eq!(is_of_0_5(lab), [true; 2]);
    stop_old_controller();

    for line in USES {
        let output = lab.muster(line).success();
        assert!(output.stderr.contains("can no longer use it") && output.stderr.contains(BACKUP), "{output}");
        assert_eq!(is_of_0_5(lab), [false; 2], "{line}");
        let later = lab.muster("ls").success();
        assert!(!later.stderr.contains("converted"), "{later}");
        undo_conversion(lab);
    }
    let mut controller = lab.sandbox.start(&SERVE);
    assert!(controller.wait_line(PATIENCE, |_| true).is_some(), "{}", controller.stderr());
    assert_eq!(is_of_0_5(lab), [false; 2]);
    controller.signal(Signal::SIGTERM);
    controller.wait().success();
}

#[test]
fn each_use_converts_files_unless_an_old_controller_runs() {
    let lab = running_cluster(None);
    let folder = lab.sandbox.state().join("controller");
    muster_stdx::create_private_dir(&folder).unwrap();
    let lock = FileLock::acquire(fs_err::File::create(folder.join("lock")).unwrap(), LockMode::Exclusive).unwrap();
    assert_each_use_converts(&lab, || drop(lock));

    assert_eq!(format_of(&lab, BACKUP), 4);
    lab.muster(&format!("state verify {}", lab.sandbox.state().join(BACKUP).display())).success();
    lab.muster("down --yes").success();
    assert!(lab.sandbox.state().join(BACKUP).exists(), "the state still has a CA");
}

#[test]
fn the_steps_run_once_for_a_state_and_again_for_its_old_backup() {
    let lab = running_cluster(None);
    undo_conversion(&lab);
    lab.sandbox.documents().put("clusters/lab/health", HEALTH).unwrap();
    let commands = [lab.sandbox.start(&["ls"]), lab.sandbox.start(&["ls"]), lab.sandbox.start(&["ls"])];
    let outputs = commands.map(|command| command.wait().success());
    assert_eq!(outputs.iter().filter(|output| output.stderr.contains("was converted")).count(), 1);
    assert!(has_converted_health(&lab));

    lab.sandbox.documents().put("clusters/lab/health", HEALTH).unwrap();
    lab.muster("ls").success();
    assert!(!has_converted_health(&lab));

    for name in ["muster.db", "documents.db"] {
        for ending in ["", "-wal", "-shm"] {
            fs_err::remove_file(lab.sandbox.state().join(format!("{name}{ending}"))).ok();
        }
    }
    lab.muster(&format!("state restore {} --yes", lab.sandbox.state().join(BACKUP).display())).success();
    assert!(has_converted_health(&lab));
}

#[test]
fn a_cluster_that_cannot_be_converted_is_not_changed_and_holds_up_no_other() {
    let lab = running_cluster(None);
    lab.sandbox.write("other.yaml", &FILE.replace("lab", "other"));
    lab.muster("up other.yaml --yes").success();
    undo_conversion(&lab);
    let (documents, name) = (lab.sandbox.documents(), "clusters/lab/pki/key-holders");
    documents.put(name, "damaged").unwrap();

    let refused = lab.muster("scale web=2 --yes").exits(1);
    assert!(refused.stderr.contains("error: cluster lab could not be converted"), "{refused}");
    lab.muster("status lab").success();
    lab.muster("scale other web=2 --yes").success();
    documents.remove(name).unwrap();
    lab.muster("scale web=2 --yes").success();
}

#[test]
fn an_old_state_is_converted_before_it_moves_to_a_database() {
    let (lab, postgres) = (running_cluster(None), Postgres::start());
    undo_conversion(&lab);
    lab.sandbox.documents().put("clusters/lab/health", HEALTH).unwrap();
    let lab = Lab::with(postgres.configure(lab.sandbox), Store { postgres: Some(postgres) });
    let url = lab.postgres.as_ref().unwrap().url();
    assert!(lab.muster(&format!("state move {url} --yes")).success().stderr.contains(BACKUP));
    assert_eq!(is_of_0_5(&lab), [false; 2]);

    undo_conversion(&lab);
    assert!(lab.muster("state move sqlite --yes").success().stderr.contains(BACKUP));
    let lab = Lab::with(lab.sandbox.with_variable("MUSTER_STORE", "sqlite".to_owned()), Store { postgres: None });
    assert_eq!(format_of(&lab, "muster.db"), 5);
    assert!(has_converted_health(&lab));
}

#[test]
fn the_backup_leaves_with_the_last_thing_in_the_state() {
    let lab = running_cluster(None);
    undo_conversion(&lab);
    let down = lab.muster("down --yes").success();
    assert!(down.to_string().contains("before-format-5 was deleted"), "{down}");
    assert!(!lab.sandbox.state().join("before-format-5").exists());
}

#[test]
fn a_state_with_only_a_ca_gets_a_backup_too() {
    let lab = Lab::with(Sandbox::new(program!()), Store { postgres: None });
    lab.muster("ca create one").success();
    assert!(!lab.sandbox.state().join("muster.db").exists());
    database(&lab, "documents.db").execute_batch("PRAGMA user_version = 1").unwrap();
    assert!(lab.muster("upgrade --dry-run").success().stdout.contains(BACKUP));
    assert_eq!(format_of(&lab, "documents.db"), 1);

    assert!(lab.muster("ca create two").success().stderr.contains(BACKUP));
    let backup = lab.sandbox.state().join(BACKUP);
    assert_eq!(format_of(&lab, BACKUP), 3);
    let kept = muster_store_sql::kept_files(&backup).unwrap();
    let has = |name| kept.iter().any(|file| file.path.contains(name));
    assert!(has("/one") && !has("/two"));
}

#[test]
fn a_damaged_queue_is_named() {
    let lab = running_cluster(None);
    undo_conversion(&lab);
    let queue = lab.sandbox.state().join("tasks/tasks.db");
    fs_err::create_dir_all(queue.parent().unwrap()).unwrap();
    fs_err::write(&queue, "no database".repeat(100)).unwrap();
    let refused = lab.muster("scale web=2 --yes");
    assert!(refused.stderr.contains("tasks/tasks.db"), "{refused}");
    fs_err::remove_file(queue).unwrap();
    lab.muster("scale web=2 --yes").success();
}

#[test]
fn the_notes_of_an_upgrade_are_listed_until_its_first_up() {
    let lab = running_cluster(None);
    let has_notes = |line| lab.muster(line).success().to_string().contains("Read the first `muster plan --diff`");
    lab.muster("stop --yes").success();
    assert!(!has_notes("upgrade --dry-run"));
    lab.muster("start").success();

    let documents = lab.sandbox.documents().at("clusters/lab");
    let name = "versions/index";
    let mut index: serde_json::Value = documents.json(name).unwrap().unwrap();
    index.as_object_mut().unwrap().remove("applied_by").unwrap();
    index["versions"][0]["program"] = "0.4.0".into();
    documents.commit(vec![muster_store::Write::json(name, &index).unwrap()]).unwrap();
    assert!(has_notes("upgrade --dry-run") && has_notes("upgrade"));
    assert!(!lab.muster("upgrade --dry-run").stdout.contains("No backup covers data"));

    lab.muster("up").success();
    assert!(!has_notes("upgrade --dry-run"));
}

#[test]
#[ignore = "soak long"]
fn each_use_converts_a_database_unless_an_old_standby_runs() {
    let lab = running_cluster(Some(Postgres::start()));
    let postgres = lab.postgres.as_ref().unwrap();
    let presence = postgres.open().take_lease("controllers/1", "a standby", PATIENCE).unwrap().unwrap();
    assert_each_use_converts(&lab, || drop(presence));

    let backup = lab.sandbox.state().join(BACKUP);
    assert!(!fs_err::read(&backup).unwrap().starts_with(b"SQLite"), "the backup is not encrypted");
    lab.muster(&format!("state verify {} --key-file store.key", backup.display())).success();
}

#[test]
fn a_state_is_not_converted_without_its_backup() {
    let lab = running_cluster(None);
    undo_conversion(&lab);
    fs_err::write(lab.sandbox.state().join("before-format-5"), "").unwrap();
    let refused = lab.muster("scale web=2 --yes");
    assert!(refused.stderr.contains("its backup failed"), "{refused}");
    assert_eq!(is_of_0_5(&lab), [true; 2]);
    fs_err::remove_file(lab.sandbox.state().join("before-format-5")).unwrap();
}

/// A process that waits, with its id and the time of its start.
fn old_process() -> (Running, serde_json::Value) {
    let mut sleep = Command::new("sleep");
    sleep.arg("3600");
    let running = Running::start(sleep);
    let start_ticks = muster_sys::process::start_ticks(running.pid()).unwrap();
    let identity = serde_json::json!({ "pid": running.pid(), "start_ticks": start_ticks });
    (running, identity)
}

#[test]
fn a_running_change_of_0_5_is_not_interrupted_and_a_killed_one_blocks_nothing() {
    let lab = running_cluster(None);
    undo_conversion(&lab);
    let (command, mut holder) = old_process();
    holder["host"] = nix::unistd::gethostname().unwrap().to_str().into();
    holder["boot_id"] = muster_sys::process::boot_id().unwrap().into();
    holder["command"] = "muster up".into();
    let lease = serde_json::json!({
        "cluster": "other",
        "generation": 1,
        "holder": holder,
        "acquired_at": "2026-01-01T00:00:00Z",
        "expires_at": "2126-01-01T00:00:00Z",
    });
    database(&lab, "muster.db").execute("INSERT INTO lease VALUES ('other', 1, ?1, 4)", [lease.to_string()]).unwrap();

    let refused = lab.muster("scale web=2 --yes").exits(5);
    assert!(refused.stderr.contains("`muster up` (process"), "{refused}");
    assert_eq!(is_of_0_5(&lab), [true; 2]);
    command.kill();
    lab.muster("scale web=2 --yes").success();
}

#[test]
fn an_old_reaper_is_replaced_after_a_conversion_by_someone_else() {
    let lab = running_cluster(None);
    let (reaper, identity) = old_process();
    fs_err::write(lab.sandbox.state().join("reaper.lock"), identity.to_string()).unwrap();
    lab.sandbox.write("cluster.yaml", &format!("{FILE}expires: 1h\n"));
    lab.muster("up --yes").success();
    assert_ne!(reaper.wait_within(PATIENCE).code, 0);
}
