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
            let undo = "ALTER TABLE muster.lease DROP format; ALTER TABLE muster.lease ADD format bigint;
                        DROP TABLE muster.unconverted; UPDATE muster.migration SET applied = 2 WHERE part IN (1, 2)";
            postgres.psql("muster", undo);
        } else {
            let undo = "ALTER TABLE lease DROP format; ALTER TABLE lease ADD format INTEGER;
                        DROP TABLE unconverted; PRAGMA user_version = 4";
            self.file("muster.db").execute_batch(undo).unwrap();
            self.file("documents.db").execute_batch("PRAGMA user_version = 2").unwrap();
        }
    }

    /// Whether 0.5 would open the records, and the documents.
    fn is_of_0_5(&self) -> [bool; 2] {
        match &self.postgres {
            Some(postgres) => [1, 2].map(|part| {
                postgres.psql("muster", &format!("SELECT applied FROM muster.migration WHERE part = {part}")) == "2"
            }),
            None => [("muster.db", 4), ("documents.db", 2)].map(|(name, version)| self.version(name) == version),
        }
    }

    fn version(&self, name: &str) -> u32 {
        self.file(name).pragma_query_value(None, "user_version", |row| row.get(0)).unwrap()
    }

    fn has_converted_health(&self) -> bool {
        let health: serde_json::Value = self.sandbox.documents().json("clusters/lab/health").unwrap().unwrap();
        health["conditions"][0]["failing_checks"][0] == "port 80"
    }

    fn assert_each_use_converts(&self, stop_old_controller: impl FnOnce()) {
        self.undo_conversion();
        for line in USES.into_iter().chain([SERVE.join(" ").as_str()]) {
            let refused = self.run(line).exits(5);
            assert!(refused.to_string().contains("stop all controllers"), "{refused}");
        }
        let preview = self.run("upgrade --dry-run").success().stdout;
        assert!(preview.contains(BACKUP) && preview.contains("lab: all agents are up to date"), "{preview}");
        assert_eq!(self.is_of_0_5(), [true; 2]);
        stop_old_controller();

        for line in USES {
            let output = self.run(line).success();
            assert!(output.stderr.contains("can no longer use it") && output.stderr.contains(BACKUP), "{output}");
            assert_eq!(self.is_of_0_5(), [false; 2], "{line}");
            let later = self.run("ls").success();
            assert!(!later.stderr.contains("converted"), "{later}");
            self.undo_conversion();
        }
        let mut controller = self.sandbox.start(&SERVE);
        assert!(controller.wait_line(PATIENCE, |_| true).is_some(), "{}", controller.stderr());
        assert_eq!(self.is_of_0_5(), [false; 2]);
        controller.signal(Signal::SIGTERM);
        controller.wait().success();
    }
}

#[test]
fn each_use_converts_files_unless_an_old_controller_runs() {
    let lab = Lab::new(None);
    let folder = lab.sandbox.state().join("controller");
    muster_stdx::create_private_dir(&folder).unwrap();
    let lock = FileLock::acquire(fs_err::File::create(folder.join("lock")).unwrap(), LockMode::Exclusive).unwrap();
    lab.assert_each_use_converts(|| drop(lock));

    assert_eq!(lab.version(BACKUP), 4);
    lab.run(&format!("state verify {}", lab.sandbox.state().join(BACKUP).display())).success();
    lab.run("down --yes").success();
    assert!(lab.sandbox.state().join(BACKUP).exists(), "the state still has a CA");
}

#[test]
fn the_steps_run_once_for_a_state_and_again_for_its_old_backup() {
    let lab = Lab::new(None);
    lab.undo_conversion();
    lab.sandbox.documents().put("clusters/lab/health", HEALTH).unwrap();
    let commands = [lab.sandbox.start(&["ls"]), lab.sandbox.start(&["ls"]), lab.sandbox.start(&["ls"])];
    let outputs = commands.map(|command| command.wait().success());
    assert_eq!(outputs.iter().filter(|output| output.stderr.contains("was converted")).count(), 1);
    assert!(lab.has_converted_health());

    lab.sandbox.documents().put("clusters/lab/health", HEALTH).unwrap();
    lab.run("ls").success();
    assert!(!lab.has_converted_health());

    for name in ["muster.db", "documents.db"] {
        for ending in ["", "-wal", "-shm"] {
            fs_err::remove_file(lab.sandbox.state().join(format!("{name}{ending}"))).ok();
        }
    }
    lab.run(&format!("state restore {} --yes", lab.sandbox.state().join(BACKUP).display())).success();
    assert!(lab.has_converted_health());
}

#[test]
fn a_cluster_that_cannot_be_converted_is_not_changed_and_holds_up_no_other() {
    let lab = Lab::new(None);
    lab.sandbox.write("other.yaml", &FILE.replace("lab", "other"));
    lab.run("up other.yaml --yes").success();
    lab.undo_conversion();
    let (documents, name) = (lab.sandbox.documents(), "clusters/lab/pki/key-holders");
    documents.put(name, "damaged").unwrap();

    let refused = lab.run("scale web=2 --yes").exits(1);
    assert!(refused.stderr.contains("error: cluster lab could not be converted"), "{refused}");
    lab.run("status lab").success();
    lab.run("scale other web=2 --yes").success();
    documents.remove(name).unwrap();
    lab.run("scale web=2 --yes").success();
}

#[test]
fn an_old_state_is_converted_before_it_moves_to_a_database() {
    let (lab, postgres) = (Lab::new(None), Postgres::start());
    lab.undo_conversion();
    lab.sandbox.documents().put("clusters/lab/health", HEALTH).unwrap();
    let lab = Lab { sandbox: postgres.configure(lab.sandbox), postgres: Some(postgres) };
    let url = lab.postgres.as_ref().unwrap().url();
    assert!(lab.run(&format!("state move {url} --yes")).success().stderr.contains(BACKUP));
    assert_eq!(lab.is_of_0_5(), [false; 2]);

    lab.undo_conversion();
    assert!(lab.run("state move sqlite --yes").success().stderr.contains(BACKUP));
    let lab = Lab { sandbox: lab.sandbox.with_variable("MUSTER_STORE", "sqlite".to_owned()), postgres: None };
    assert_eq!(lab.version("muster.db"), 5);
    assert!(lab.has_converted_health());
}

#[test]
fn the_backup_leaves_with_the_last_thing_in_the_state() {
    let lab = Lab::new(None);
    lab.undo_conversion();
    let down = lab.run("down --yes").success();
    assert!(down.to_string().contains("before-format-5 was deleted"), "{down}");
    assert!(!lab.sandbox.state().join("before-format-5").exists());
}

#[test]
fn a_state_with_only_a_ca_gets_a_backup_too() {
    let lab = Lab { sandbox: Sandbox::new(program!()), postgres: None };
    lab.run("ca create one").success();
    assert!(!lab.sandbox.state().join("muster.db").exists());
    lab.file("documents.db").execute_batch("PRAGMA user_version = 1").unwrap();
    assert!(lab.run("upgrade --dry-run").success().stdout.contains(BACKUP));
    assert_eq!(lab.version("documents.db"), 1);

    assert!(lab.run("ca create two").success().stderr.contains(BACKUP));
    let backup = lab.sandbox.state().join(BACKUP);
    assert_eq!(lab.version(BACKUP), 3);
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
fn each_use_converts_a_database_unless_an_old_standby_runs() {
    let lab = Lab::new(Some(Postgres::start()));
    let postgres = lab.postgres.as_ref().unwrap();
    let presence = postgres.open().take_lease("controllers/1", "a standby", PATIENCE).unwrap().unwrap();
    lab.assert_each_use_converts(|| drop(presence));

    let backup = lab.sandbox.state().join(BACKUP);
    assert!(!fs_err::read(&backup).unwrap().starts_with(b"SQLite"), "the backup is not encrypted");
    lab.run(&format!("state verify {} --key-file store.key", backup.display())).success();
}

#[test]
fn a_state_is_not_converted_without_its_backup() {
    let lab = Lab::new(None);
    lab.undo_conversion();
    fs_err::write(lab.sandbox.state().join("before-format-5"), "").unwrap();
    let refused = lab.run("scale web=2 --yes");
    assert!(refused.stderr.contains("its backup failed"), "{refused}");
    assert_eq!(lab.is_of_0_5(), [true; 2]);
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
    lab.file("muster.db").execute("INSERT INTO lease VALUES ('other', 1, ?1, 4)", [lease.to_string()]).unwrap();

    let refused = lab.run("scale web=2 --yes").exits(5);
    assert!(refused.stderr.contains("`muster up` (process"), "{refused}");
    assert_eq!(lab.is_of_0_5(), [true; 2]);
    command.kill();
    lab.run("scale web=2 --yes").success();
}

#[test]
fn an_old_reaper_is_replaced_after_a_conversion_by_someone_else() {
    let lab = Lab::new(None);
    let (reaper, identity) = old_process();
    fs_err::write(lab.sandbox.state().join("reaper.lock"), identity.to_string()).unwrap();
    lab.sandbox.write("cluster.yaml", &format!("{FILE}expires: 1h\n"));
    lab.run("up --yes").success();
    assert_ne!(reaper.wait_within(PATIENCE).code, 0);
}
