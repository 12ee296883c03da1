//! A state of version 0.3 is read as it is, and converted by its first change. The soak `upgrade` tests this with the real 0.3.

use std::process::Command;

use muster_stdx::{FileLock, LockMode};
use muster_testkit::{PATIENCE, Postgres, Running, Sandbox, program, require_nodes};
use nix::sys::signal::Signal;
use rusqlite::Connection;

const FILE: &str = "cluster: lab\ngroups:\n  web: { count: 1..2 }\n";
const READS: [&str; 8] =
    ["ls", "status", "plan", "exec web-1 -- true", "operator ls", "ca ls", "state backup saved", "upgrade --dry-run"];
const BACKUP: &str = "before-format-4/state.muster-backup";
const CHANGES: [&str; 5] =
    ["scale web=2 --yes", "operator add ada", "ca create lab", "access end ada --yes", "keys rotate --yes"];
const SERVE: [&str; 5] = ["serve", "--jsonl", "--dry-run", "--listen", "127.0.0.1:0"];

/// A running cluster, whose state is in files unless there is a database.
struct Lab {
    sandbox: Sandbox,
    postgres: Option<Postgres>,
}

impl Lab {
    fn new(postgres: Option<Postgres>) -> Self {
        require_nodes();
        let sandbox = match &postgres {
            Some(postgres) => postgres.configure(Sandbox::new(program!())),
            None => Sandbox::new(program!()),
        };
        sandbox.write("cluster.yaml", FILE);
        sandbox.muster(&["up", "--yes"]).success();
        Self { sandbox, postgres }
    }

    fn run(&self, line: &str) -> muster_testkit::Output {
        self.sandbox.muster(&line.split(' ').collect::<Vec<_>>())
    }

    fn file(&self, name: &str) -> Connection {
        Connection::open(self.sandbox.state().join(name)).unwrap()
    }

    fn undo_conversion(&self) {
        if let Some(postgres) = &self.postgres {
            postgres.psql("muster", "ALTER TABLE muster.lease DROP format; UPDATE muster.migration SET applied = 1");
        } else {
            self.file("muster.db").execute_batch("ALTER TABLE lease DROP format; PRAGMA user_version = 3").unwrap();
            self.file("documents.db").execute_batch("PRAGMA user_version = 1").unwrap();
        }
    }

    /// Whether 0.3 would open the records, and the documents.
    fn is_of_0_3(&self) -> [bool; 2] {
        match &self.postgres {
            Some(postgres) => [1, 2].map(|part| {
                postgres.psql("muster", &format!("SELECT applied FROM muster.migration WHERE part = {part}")) == "1"
            }),
            None => [("muster.db", 3), ("documents.db", 1)].map(|(name, version)| {
                self.file(name).pragma_query_value(None, "user_version", |row| row.get(0)) == Ok(version)
            }),
        }
    }

    fn assert_only_changes_convert(&self, stop_old_controller: impl FnOnce()) {
        self.undo_conversion();
        for line in CHANGES.into_iter().chain([SERVE.join(" ").as_str()]) {
            let refused = self.run(line).exits(5);
            assert!(refused.to_string().contains("stop all older controllers"), "{refused}");
        }
        stop_old_controller();
        for line in READS {
            self.run(line).success();
            assert_eq!(self.is_of_0_3(), [true; 2], "{line}");
        }
        assert!(self.run("upgrade --dry-run").stdout.contains(BACKUP));
        let saved = Connection::open(self.sandbox.work().join("saved")).unwrap();
        assert_eq!(saved.pragma_query_value(None, "user_version", |row| row.get(0)), Ok(3));

        for line in CHANGES {
            let output = self.run(line).success();
            assert!(output.stderr.contains("0.3 can no longer use it") && output.stderr.contains(BACKUP), "{output}");
            assert_eq!(self.is_of_0_3(), [false; 2], "{line}");
            self.undo_conversion();
        }
        let mut controller = self.sandbox.start(&SERVE);
        assert!(controller.wait_line(PATIENCE, |_| true).is_some(), "{}", controller.stderr());
        assert_eq!(self.is_of_0_3(), [false; 2]);
        controller.signal(Signal::SIGTERM);
        controller.wait().success();
    }
}

#[test]
fn only_changes_convert_files_and_they_wait_for_an_old_controller() {
    let lab = Lab::new(None);
    let folder = lab.sandbox.state().join("controller");
    muster_stdx::create_private_dir(&folder).unwrap();
    let lock = FileLock::acquire(fs_err::File::create(folder.join("lock")).unwrap(), LockMode::Exclusive).unwrap();
    lab.assert_only_changes_convert(|| drop(lock));

    assert_eq!(lab.file(BACKUP).pragma_query_value(None, "user_version", |row| row.get(0)), Ok(3));
    lab.run(&format!("state verify {}", lab.sandbox.state().join(BACKUP).display())).success();
    lab.run("down --yes").success();
    assert!(lab.sandbox.state().join(BACKUP).exists(), "the state still has a CA and an operator");
}

#[test]
fn the_backup_leaves_with_the_last_thing_in_the_state() {
    let lab = Lab::new(None);
    lab.undo_conversion();
    let down = lab.run("down --yes").success();
    assert!(down.to_string().contains("before-format-4 was deleted"), "{down}");
    assert!(!lab.sandbox.state().join("before-format-4").exists());
}

#[test]
fn a_state_with_only_a_ca_gets_a_backup_too() {
    let lab = Lab { sandbox: Sandbox::new(program!()), postgres: None };
    lab.run("ca create one").success();
    assert!(!lab.sandbox.state().join("muster.db").exists());
    lab.file("documents.db").execute_batch("PRAGMA user_version = 1").unwrap();
    assert!(lab.run("upgrade --dry-run").success().stdout.contains(BACKUP));
    assert_eq!(lab.is_of_0_3(), [true; 2]);

    assert!(lab.run("ca create two").success().stderr.contains(BACKUP));
    let backup = lab.sandbox.state().join(BACKUP);
    assert_eq!(lab.file(BACKUP).pragma_query_value(None, "user_version", |row| row.get(0)), Ok(3));
    let kept = muster_store_sql::kept_files(&backup).unwrap();
    let has = |name| kept.iter().any(|file| file.path.contains(name));
    assert!(has("/one") && !has("/two"));
}

#[test]
fn a_damaged_queue_is_named() {
    let lab = Lab::new(None);
    lab.undo_conversion();
    let queue = lab.sandbox.state().join("tasks/tasks.db");
    fs_err::create_dir_all(queue.parent().unwrap()).unwrap();
    fs_err::write(&queue, "no database".repeat(100)).unwrap();
    let refused = lab.run("scale web=2 --yes");
    assert!(refused.stderr.contains("tasks/tasks.db"), "{refused}");
    fs_err::remove_file(queue).unwrap();
    lab.run("scale web=2 --yes").success();
}

#[test]
fn the_notes_of_an_upgrade_are_listed_until_its_first_up() {
    let lab = Lab::new(None);
    let has_notes = |line| lab.run(line).success().to_string().contains("Read the first `muster plan --diff`");
    lab.run("stop --yes").success();
    assert!(!has_notes("upgrade --dry-run"));
    lab.run("start").success();

    let documents = lab.sandbox.documents().at("clusters/lab");
    let name = "versions/index";
    let mut index: serde_json::Value = documents.json(name).unwrap().unwrap();
    index.as_object_mut().unwrap().remove("applied_by").unwrap();
    index["versions"][0]["program"] = "0.4.0".into();
    documents.commit(vec![muster_store::Write::json(name, &index).unwrap()]).unwrap();
    assert!(has_notes("upgrade --dry-run") && has_notes("upgrade"));
    assert!(!lab.run("upgrade --dry-run").stdout.contains("No backup covers data"));

    lab.run("up").success();
    assert!(!has_notes("upgrade --dry-run"));
}

#[test]
fn only_changes_convert_a_database_and_they_wait_for_an_old_standby() {
    let lab = Lab::new(Some(Postgres::start()));
    let postgres = lab.postgres.as_ref().unwrap();
    let presence = postgres.open().take_lease("controllers/1", "a standby", PATIENCE).unwrap().unwrap();
    lab.assert_only_changes_convert(|| drop(presence));

    let backup = lab.sandbox.state().join(BACKUP);
    assert!(!fs_err::read(&backup).unwrap().starts_with(b"SQLite"), "the backup is not encrypted");
    lab.run(&format!("state verify {} --key-file store.key", backup.display())).success();
}

#[test]
fn a_state_is_not_converted_without_its_backup() {
    let lab = Lab::new(None);
    lab.undo_conversion();
    fs_err::write(lab.sandbox.state().join("before-format-4"), "").unwrap();
    let refused = lab.run("scale web=2 --yes");
    assert!(refused.stderr.contains("its backup failed"), "{refused}");
    assert_eq!(lab.is_of_0_3(), [true; 2]);
    fs_err::remove_file(lab.sandbox.state().join("before-format-4")).unwrap();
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
fn a_running_change_of_0_3_is_not_interrupted_and_a_killed_one_blocks_nothing() {
    let lab = Lab::new(None);
    lab.undo_conversion();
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
    lab.file("muster.db").execute("INSERT INTO lease VALUES ('other', 1, ?1)", [lease.to_string()]).unwrap();

    let refused = lab.run("scale web=2 --yes").exits(5);
    assert!(refused.stderr.contains("`muster up` (process"), "{refused}");
    assert_eq!(lab.is_of_0_3(), [true; 2]);
    command.kill();
    lab.run("scale web=2 --yes").success();
}

#[test]
fn the_reaper_of_0_3_is_replaced_after_a_conversion_by_someone_else() {
    let lab = Lab::new(None);
    let (reaper, identity) = old_process();
    fs_err::write(lab.sandbox.state().join("reaper.lock"), identity.to_string()).unwrap();
    lab.sandbox.write("cluster.yaml", &format!("{FILE}expires: 1h\n"));
    lab.run("up --yes").success();
    assert_ne!(reaper.wait_within(PATIENCE).code, 0);
}
