//! The state in `PostgreSQL`: commands, moves, takeovers and outages; and scheduled backups of both kinds of store.

use std::time::Duration;

use muster_testkit::storage::{StorageServer, with_keys};
use muster_testkit::{
    Certificate, Output, PATIENCE, Postgres, Running, Sandbox, guide, require_nodes, scenarios, wait_for,
};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::{Serving, new_sandbox, utf8};

const SECRET: &str = "a-secret-that-the-database-must-not-see";
const CLUSTER: &str = "cluster: demo\nexpires: 5h\nsecrets: { password: 'file:password' }\ngroups:\n  web:\n    \
                       files: { /srv/password: { content: '{{ secrets.password }}' } }\n";

fn run(sandbox: &Sandbox, words: &str) -> Output {
    sandbox.muster(&words.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn assert_fails(output: &Output, words: &str) {
    assert!(output.code != 0 && output.stderr.contains(words), "`{words}` is missing: {output}");
}

fn create_cluster(sandbox: &Sandbox) {
    sandbox.write("password", SECRET);
    sandbox.write("cluster.yaml", CLUSTER);
    run(sandbox, "up").success();
}

/// The next announcement of this type.
fn announced(running: &mut Running, kind: &str) -> Value {
    let line = running.wait_line(PATIENCE, |line| line.contains(&format!("\"{kind}\"")));
    serde_json::from_str(&line.unwrap_or_else(|| panic!("it is not {kind}: {}", running.stderr()))).unwrap()
}

fn end(running: Running) {
    running.signal(Signal::SIGTERM);
    running.wait().success();
}

scenarios! {
    "shared.scenarios.md":
    backups_that_are_meant_for_another_machine_are_not_written_to_this_one,
}

#[test]
#[ignore = "soak long"]
fn a_running_cluster_moves_to_a_database_that_sees_no_secret_and_back() {
    require_nodes();
    let (postgres, sandbox) = (Postgres::start(), new_sandbox());
    postgres.admit(&sandbox);
    create_cluster(&sandbox);
    let serving = Serving::start(&sandbox, &[]);
    let worker = sandbox.start(&["worker"]);
    let script = format!("echo {SECRET}; seq 200000");
    sandbox.muster(&["task", "submit", "--wait", "--", "sh", "-c", &script]).success();
    let printed = run(&sandbox, "task logs 1").success().stdout;
    assert!(printed.ends_with("\n200000\n"));
    end(worker);
    let to_database = format!("state move {} --key-file store.key", postgres.url());
    assert_fails(&run(&sandbox, &to_database), "a controller is running");
    serving.end().success();
    let is_unchanged = || {
        run(&sandbox, "plan --detailed-exitcode").success();
        assert_eq!(run(&sandbox, "exec web-1 -- cat /srv/password").success().stdout.trim(), SECRET);
        let serving = Serving::start(&sandbox, &[]);
        assert!(run(&sandbox, "task logs 1").success().stdout == printed);
        serving.end().success();
    };
    assert_eq!(run(&sandbox, &format!("{to_database} --json")).success().json()["clusters"], 1);
    run(&sandbox, &to_database).success();
    is_unchanged();
    assert!(!sandbox.state().join("muster.db").exists() && !sandbox.state().join("documents.db").exists());
    let dump = postgres.dump();
    assert!(dump.contains("clusters/demo/pki/ca.key"));
    for secret in [SECRET, "PRIVATE KEY", Postgres::KEY] {
        assert!(!dump.contains(secret) && !dump.contains(&hex::encode(secret)), "{secret}");
    }
    assert_fails(&guide::shell(&sandbox, "MUSTER_STORE=sqlite muster ls").wait(), "is in postgres://");

    let other = postgres.configure(new_sandbox());
    assert_eq!(run(&other, "ls --json").success().json()["clusters"][0]["ready"], 1);
    for command in ["status demo", "down demo --yes", "state move sqlite"] {
        assert_fails(&run(&other, command), "can only be managed from");
    }
    run(&other, "state sweep --yes").success();

    run(&sandbox, "state move sqlite").success();
    is_unchanged();
    assert_fails(&run(&other, "ls"), "the state was moved");
    // The database accepts the state again from the folder that it went to.
    run(&sandbox, &to_database).success();
    run(&sandbox, "down demo --yes").success();
    assert!(!postgres.dump().contains("clusters/demo/"));
}

#[test]
fn the_server_is_verified_and_wrong_settings_are_named() {
    let (certificate, foreign) = (Certificate::new(), Certificate::new());
    let postgres = Postgres::start_at("127.0.0.1", Some(&certificate));
    let sandbox = postgres.configure(new_sandbox());
    let with = |settings: &str| guide::shell(&sandbox, &format!("{settings} muster ls")).wait();
    let tls = |host: &str, mode: &str, roots: &Certificate| {
        let (port, roots) = (postgres.port(), roots.file());
        with(&format!(
            "MUSTER_STORE='postgres://muster@{host}:{port}/muster?sslmode={mode}&sslrootcert={}'",
            utf8(&roots)
        ))
    };
    tls("localhost", "verify-full", &certificate).success();
    tls("127.0.0.1", "verify-ca", &certificate).success();
    assert_fails(&tls("127.0.0.1", "verify-full", &certificate), "certificate");
    assert_fails(&tls("localhost", "verify-ca", &foreign), "certificate");
    assert_fails(&with("PGSSLMODE=disable"), "pg_hba.conf");
    assert_fails(&with("PGPASSWORD=wrong").exits(69), "password authentication failed");
    assert_fails(&with("umask 077; seq 40 > other.key; MUSTER_STORE_KEY_FILE=other.key"), "another key");
    assert_fails(&with("MUSTER_STORE_KEY_FILE="), "needs MUSTER_STORE_KEY_FILE");

    let own = new_sandbox();
    run(&own, "operator add ada --role operate").success();
    let own = postgres.configure(own);
    assert_fails(&run(&own, "ls"), "has a state of its own");
    run(&sandbox, "operator add bob --role operate").success();
    assert_fails(&run(&own, &format!("state move {}", postgres.url())), "holds a state already");
    guide::shell(&own, "MUSTER_STORE=sqlite muster operator rm ada").wait().success();
}

#[test]
fn a_client_logs_in_with_a_certificate_without_extensions() {
    let certificate = Certificate::new();
    let mut postgres = Postgres::start_at("127.0.0.1", Some(&certificate));
    let sandbox = postgres.configure(new_sandbox());
    // OpenSSL 3.0 writes version 1 of X.509.
    let script = "set -e; umask 077; new='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
        openssl req -x509 $new -subj /CN=clients -keyout ca.key -out ca.crt
        openssl req $new -subj /CN=muster -keyout own.key | openssl x509 -req -CA ca.crt -CAkey ca.key -out own.crt";
    guide::shell(&sandbox, script).wait().success();
    postgres.require_client_certificates(&sandbox.work().join("ca.crt"));
    assert_fails(&run(&sandbox, "operator ls"), "certificate");
    guide::shell(&sandbox, "PGSSLCERT=$PWD/own.crt PGSSLKEY=$PWD/own.key muster operator add ada --role operate")
        .wait()
        .success();
}

#[test]
fn doctor_checks_the_database_without_creating_a_state() {
    let mut postgres = Postgres::start();
    let sandbox = postgres.configure(new_sandbox());
    let finding = |settings: &str| {
        let found = guide::shell(&sandbox, &format!("{settings} muster doctor --json")).wait();
        let last = found.json()["machine"].as_array().unwrap().last().unwrap().clone();
        assert_eq!(last["topic"], "database");
        assert!(last["verdict"] == "good" || found.code == 1, "{found}");
        format!("{} {}", last["verdict"], last["found"])
    };
    assert!(finding("").contains("no state yet") && !postgres.dump().contains("CREATE TABLE"));
    let foreign = format!(
        "MUSTER_STORE={}",
        postgres.url().replace(&format!("{}/muster", postgres.port()), &format!("{}/postgres", postgres.port()))
    );
    assert!(finding(&format!("PGPASSWORD={} {foreign}", Postgres::PASSWORD)).contains("may not create"));
    run(&sandbox, "operator add ada --role operate").success();
    assert_eq!(finding(""), format!("\"good\" \"{}\"", postgres.url().replace("muster@", "")));
    assert!(finding("umask 077; seq 40 > other.key; MUSTER_STORE_KEY_FILE=other.key").contains("another key"));
    postgres.stop();
    assert!(finding("").contains("is unavailable"));
    postgres.start_again();
}

/// An active controller, a standby, and a worker on a third machine with a task that runs until `finish`.
struct Pair {
    worker: Running,
    active: Running,
    standby: Running,
    client: Sandbox,
    machines: [Sandbox; 2],
}

impl Pair {
    fn start(postgres: &Postgres, task_lease: &str) -> Self {
        let (client, machines) = (new_sandbox(), [(); 2].map(|()| postgres.configure(new_sandbox())));
        let Serving { running: active, address, fingerprint, .. } =
            Serving::start(&machines[0], &["--task-lease", task_lease]);
        let mut standby =
            machines[1].start(&["serve", "--jsonl", "--listen", "127.0.0.1:0", "--task-lease", task_lease]);
        let other = announced(&mut standby, "waiting")["address"].as_str().unwrap().to_owned();
        client.write("token", &run(&machines[1], "operator add ada --role operate").success().stdout);
        for (name, servers) in [("standby", other.clone()), ("all", format!("{address},{other}"))] {
            run(
                &client,
                &format!("context add {name} --server {servers} --fingerprint {fingerprint} --token-file token"),
            )
            .success();
        }
        let state = run(&client, "--context standby state info --json").success().json();
        assert_eq!(state["controllers"].as_array().unwrap().len(), 2, "{state}");
        let (worker, work) = (client.start(&["worker", "--cpus", "1"]), client.work());
        let script = "echo begun >> runs; until test -e finished; do sleep 0.1; done";
        client.muster(&["task", "submit", "--cwd", utf8(&work), "--", "sh", "-c", script]).success();
        wait_for("the task", PATIENCE, || work.join("runs").exists().then_some(()));
        Self { worker, active, standby, client, machines }
    }

    /// The task must have run once.
    fn finish(self) {
        self.client.write("finished", "");
        run(&self.client, "task wait 1").success();
        assert_eq!(
            fs_err::read_to_string(self.client.work().join("runs")).unwrap(),
            "begun\n",
            "{}",
            self.worker.stderr()
        );
        for running in [self.worker, self.standby, self.active] {
            end(running);
        }
    }
}

#[test]
#[ignore = "soak controllers"]
fn a_task_continues_while_the_database_is_away() {
    let mut postgres = Postgres::start();
    let pair = Pair::start(&postgres, "32s");
    postgres.stop();
    assert_fails(&run(&pair.machines[1], "ls").exits(69), "is unavailable");
    assert_fails(&run(&pair.client, "task submit -- true"), "database");
    // With the wait of that request, longer than a worker continues without an answer.
    std::thread::sleep(Duration::from_secs(20));
    postgres.start_again();
    wait_for("the queue", PATIENCE, || (run(&pair.client, "task submit -- true").code == 0).then_some(()));
    assert!(!pair.active.stderr().contains("becomes a standby"), "{}", pair.active.stderr());
    pair.finish();
}

#[test]
fn a_task_continues_when_a_standby_takes_over_from_a_frozen_controller() {
    let postgres = Postgres::start();
    let mut pair = Pair::start(&postgres, "60s");
    pair.active.signal(Signal::SIGSTOP);
    announced(&mut pair.standby, "serving");
    run(&pair.client, "task submit -- true").success();
    pair.active.signal(Signal::SIGCONT);
    announced(&mut pair.active, "waiting");
    std::mem::swap(&mut pair.active, &mut pair.standby);
    pair.finish();
}

#[test]
#[ignore = "soak long"]
fn after_a_restore_of_the_database_nothing_is_removed_until_the_owner_confirms() {
    require_nodes();
    let mut postgres = Postgres::start();
    let sandbox = postgres.configure(new_sandbox());
    create_cluster(&sandbox);
    run(&sandbox, "extend demo 1h").success();
    let dump = postgres.dump();
    let kinds = || {
        let status = run(&sandbox, "status demo --json").json();
        let conditions = status["conditions"].as_array().unwrap().iter();
        conditions.filter(|found| found["state"] == "warning").map(|found| found["kind"].clone()).collect::<Vec<_>>()
    };
    let is_noticed = || {
        for command in ["scale demo web=1 --yes", "node replace web-1 --yes", "node rm web-1 --yes"] {
            assert_fails(&run(&sandbox, command), "may have been changed");
        }
        assert_ne!(run(&sandbox, "up --saved -c demo").code, 0);
        run(&sandbox, "start demo --file cluster.yaml").success();
        assert_eq!(kinds(), ["expiry", "file"]);
        run(&sandbox, "up --yes").success();
        run(&sandbox, "extend demo 9h").success();
        assert_eq!(kinds(), Vec::<Value>::new());
    };
    assert_eq!(kinds(), Vec::<Value>::new());
    postgres.load(&dump);
    is_noticed();
    postgres.undo(|| drop(run(&sandbox, "extend demo 1h").success()));
    is_noticed();
    run(&sandbox, "down demo --yes").success();
}

#[test]
fn a_cluster_that_is_newer_than_a_restored_database_is_swept_only_by_name() {
    require_nodes();
    let postgres = Postgres::start();
    let sandbox = postgres.configure(new_sandbox());
    run(&sandbox, "operator add ada --role operate").success();
    let dump = postgres.dump();
    sandbox.write("cluster.yaml", "cluster: demo\ngroups: { web: { count: 1 } }\n");
    run(&sandbox, "up").success();
    postgres.load(&dump);
    // A folder that has just been changed is never swept.
    guide::shell(&sandbox, &format!("touch -d '1 hour ago' {}/clusters/demo", utf8(&sandbox.state()))).wait().success();
    assert_fails(&run(&sandbox, "state sweep --yes"), "--unneeded demo");
    assert!(run(&sandbox, "state sweep --dry-run").exits(2).stdout.contains("web-1"));
    run(&sandbox, "state sweep --yes --unneeded demo").success();
    run(&sandbox, "state sweep --dry-run").success();
}

#[test]
fn a_command_keeps_its_own_variables_of_libpq_when_a_controller_runs_it() {
    require_nodes();
    let postgres = Postgres::start();
    let sandbox = postgres.configure(new_sandbox()).with_variable("PGPASSWORD", Postgres::PASSWORD.to_owned());
    let serving = Serving::start(&sandbox, &[]);
    sandbox.write("cluster.yaml", &CLUSTER.replace("file:password", "env:PGPASSWORD"));
    guide::shell(&sandbox, &format!("PGPASSWORD={SECRET} muster up")).wait().success();
    assert_eq!(run(&sandbox, "exec web-1 -- cat /srv/password").success().stdout.trim(), SECRET);
    run(&sandbox, "down demo --yes").success();
    serving.end().success();
}

#[test]
fn an_interrupted_move_keeps_controllers_out_until_it_is_cancelled() {
    let sandbox = new_sandbox();
    Serving::start(&sandbox, &[]).end().success();
    // The first thing that a move does to the files.
    let freeze = "CREATE TRIGGER frozen_0 BEFORE INSERT ON lease BEGIN SELECT RAISE(ABORT, 'frozen'); END";
    rusqlite::Connection::open(sandbox.state().join("muster.db")).unwrap().execute_batch(freeze).unwrap();
    assert_fails(&run(&sandbox, "serve --listen 127.0.0.1:0"), "was interrupted");
    run(&sandbox, "state move sqlite").success();
    Serving::start(&sandbox, &[]).end().success();
    assert_fails(&run(&sandbox, "state move sqlite"), "already");
}

/// Writes backups of one state, and restores the last one into another.
fn back_up_and_restore(from: &Sandbox, to: &Sandbox) {
    let (key, folder) = (from.work().join("backup.key"), from.work().join("backups"));
    guide::shell(from, "umask 077; seq 40 > backup.key; seq 41 > wrong.key; mkdir backups; touch backups/mine")
        .wait()
        .success();
    run(from, "operator add ada --role operate").success();
    let serving = Serving::start(from, &[]);
    run(from, &format!("task submit -- echo {SECRET}")).success();
    serving.end().success();
    let options =
        format!("--backup-to {} --backup-key-file {} --backup-every 1s --backup-keep 1", utf8(&folder), utf8(&key));
    let serving = Serving::start(from, &options.split(' ').collect::<Vec<_>>());
    let backups = || {
        let all = fs_err::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path());
        all.filter(|path| path.extension().is_some_and(|ending| ending == "muster-backup")).collect::<Vec<_>>()
    };
    let first = wait_for("a backup", PATIENCE, || backups().pop());
    wait_for("its removal", PATIENCE, || (!first.exists()).then_some(()));
    serving.end().success();
    assert_eq!(run(from, "state info --json").success().json()["backups"]["state"], "healthy");
    assert!(folder.join("mine").exists());

    let last = backups().into_iter().max().unwrap();
    let content = String::from_utf8_lossy(&fs_err::read(&last).unwrap()).into_owned();
    assert!(!content.contains(SECRET) && !content.contains("PRIVATE KEY"));
    let restore = format!("state restore --yes {}", utf8(&last));
    assert_fails(&run(to, &restore), "is encrypted");
    assert_fails(&run(to, &format!("{restore} --key-file {}", utf8(&from.work().join("wrong.key")))), "another key");
    run(to, &format!("{restore} --key-file {}", utf8(&key))).success();
    assert!(run(to, "operator ls").success().stdout.contains("ada"));
    let serving = Serving::start(to, &[]);
    assert_eq!(run(to, "task ls --json").success().json()["tasks"].as_array().unwrap().len(), 1);
    serving.end().success();
}

#[test]
fn a_scheduled_backup_of_the_files_is_restored_into_a_database() {
    let postgres = Postgres::start();
    back_up_and_restore(&new_sandbox(), &postgres.configure(new_sandbox()));
}

#[test]
fn a_scheduled_backup_of_a_database_is_restored_into_files() {
    let postgres = Postgres::start();
    back_up_and_restore(&postgres.configure(new_sandbox()), &new_sandbox());
}

#[test]
fn scheduled_backups_are_written_to_s3_and_old_ones_are_removed() {
    let (server, sandbox) = (StorageServer::s3(), with_keys(new_sandbox()));
    let url = server.s3_url("lab/backups");
    guide::shell(&sandbox, &format!("umask 077; seq 40 > key; muster data mkdir {}", server.s3_url("lab")))
        .wait()
        .success();
    run(&sandbox, "operator add ada --role operate").success();
    let options = format!("--backup-to {url} --backup-key-file key --backup-every 1s --backup-keep 1");
    let serving = Serving::start(&sandbox, &options.split(' ').collect::<Vec<_>>());
    let backups = || {
        let listed = run(&sandbox, &format!("data ls {url}")).stdout;
        listed.split_whitespace().filter(|word| word.ends_with(".muster-backup")).map(str::to_owned).collect::<Vec<_>>()
    };
    let first = wait_for("a backup", PATIENCE, || backups().pop());
    wait_for("its removal", PATIENCE, || (!backups().contains(&first)).then_some(()));
    serving.end().success();
    let (other, last) = (with_keys(new_sandbox()), backups().pop().unwrap());
    run(&other, &format!("copy {url}/{last} saved")).success();
    run(&other, &format!("state restore saved --yes --key-file {}", utf8(&sandbox.work().join("key")))).success();
    assert!(run(&other, "operator ls").success().stdout.contains("ada"));
}

#[test]
fn the_commands_of_the_guide_work() {
    require_nodes();
    let (postgres, sandbox) = (Postgres::start(), new_sandbox());
    fs_err::remove_file(postgres.admit(&sandbox)).unwrap();
    let page = fs_err::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/guides/several-controllers.md"))
        .unwrap();
    let page = page.replace("postgres://muster@db.example.org/muster?sslmode=verify-full", &postgres.url());
    guide::run(&sandbox, &page).into_iter().rev().for_each(end);
}
