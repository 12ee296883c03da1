//! Tasks from the command line to real workers and back, also when the controller and workers are killed.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use muster_testkit::{PATIENCE, Running, Sandbox, count, figure, require_networks, wait_for};
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rand::RngExt as _;

use crate::{Serving, new_sandbox, utf8};

fn worker(sandbox: &Sandbox, words: &[&str]) -> Running {
    sandbox.start(&[&["worker"], words].concat())
}

#[test]
fn tasks_run_on_a_worker_and_their_results_are_kept() {
    let sandbox = new_sandbox();
    let folder = sandbox.work();
    let nobody = sandbox.muster(&["task", "ls"]).exits(69);
    assert!(nobody.stderr.contains("muster serve"), "{nobody}");
    let serving = Serving::start(&sandbox, &[]);
    let id = sandbox.muster(&["task", "submit", "--", "sh", "-c", "echo out; echo err >&2; exit 3"]).success();
    assert_eq!(id.stdout, "1\n");
    let why = sandbox.muster(&["task", "explain", "last"]).success();
    assert!(why.stdout.contains("no worker is connected"), "{why}");
    let worker = worker(&sandbox, &["--cpus", "2", "--label", "disk=ssd"]);
    let result =
        sandbox.muster(&["task", "submit", "--wait", "--", "sh", "-c", "echo out; echo err >&2; exit 4"]).exits(4);
    assert!(result.stdout == "out\n" && result.stderr.contains("err\n"), "{result}");
    sandbox.muster(&["task", "wait", "1"]).exits(1);

    // An array: items in arguments and environment, one that fails, and a rerun of only that one.
    let script = "test {{.}} = $MUSTER_ITEM && echo item {{.}} && { test {{.}} != 3 || test -e there; }";
    let words = ["task", "submit", "--cwd", utf8(&folder), "--array", "1-5", "--", "sh", "-c", script];
    sandbox.muster(&words).success();
    sandbox.muster(&["task", "wait", "3"]).exits(1);
    let shown = sandbox.muster(&["task", "ls", "--state", "failed", "--json"]).success().json();
    assert_eq!(shown["tasks"][0]["items"], serde_json::json!({"total": 5, "running": 0, "succeeded": 4, "failed": 1}));
    fs_err::write(folder.join("there"), "").unwrap();
    sandbox.muster(&["task", "rerun", "3"]).success();
    sandbox.muster(&["task", "wait", "3"]).success();
    assert_eq!(sandbox.muster(&["task", "result", "3.3"]).success().stdout, "item 3\n");
    let item = sandbox.muster(&["task", "explain", "3.3"]).success();
    assert!(item.stdout.starts_with("Item 3 of task 3: it succeeded, on "), "{item}");
    let unknown = sandbox.muster(&["task", "result", "3.6"]).exits(64);
    assert!(unknown.stderr.contains("its items are 1 to 5"), "{unknown}");
    sandbox.muster(&["task", "wait", "99"]).exits(64);
    let all = "item 1\nitem 2\nitem 3\nitem 4\nitem 5\n";
    assert_eq!(sandbox.muster(&["task", "logs", "3"]).success().stdout, all);

    sandbox.muster(&["task", "submit", "--label", "disk=tape", "true"]).success();
    let why = sandbox.muster(&["task", "explain", "4"]).success();
    assert!(why.stdout.contains("none of 1 workers can run it") && why.stdout.contains("disk=tape"), "{why}");
    let refused = sandbox.muster(&["task", "submit", "--after", "99", "true"]).exits(64);
    assert!(refused.stderr.contains("`after` names 99"), "{refused}");

    sandbox.muster(&["task", "schedule", "add", "m", "0 0 1 1 *", "--", "true"]).success();
    assert!(sandbox.muster(&["task", "schedule", "ls"]).success().stdout.contains("0 0 1 1 *"));
    sandbox.muster(&["task", "schedule", "rm", "m"]).success();
    assert!(!sandbox.muster(&["task", "schedule", "ls"]).success().stdout.contains("0 0 1 1 *"));

    let mut tab = sandbox.command(&["--", "muster", "task", "logs", ""]);
    tab.env("COMPLETE", "fish");
    let offered = Running::start(tab).wait().success().stdout;
    assert!(["1", "4", "last"].iter().all(|name| offered.lines().any(|line| line == *name)), "{offered}");

    worker.signal(Signal::SIGTERM);
    worker.wait().success();
    serving.end().success();
}

#[test]
fn a_task_is_followed_until_somebody_ends_it_and_a_worker_that_stops_says_what_it_waits_for() {
    let sandbox = new_sandbox();
    let serving = Serving::start(&sandbox, &[]);
    let worker = worker(&sandbox, &["--cpus", "1"]);
    let begin = || {
        sandbox.muster(&["task", "submit", "--", "sh", "-c", "echo begun; sleep 1000"]).success();
        let mut follower = sandbox.start(&["task", "logs", "-f", "last"]);
        let line = follower.wait_line(PATIENCE, |_| true);
        assert_eq!(line.as_deref(), Some("begun\n"), "{}", follower.stderr());
        follower
    };
    let follower = begin();
    let (_, figures) = serving.ask(&[], "/metrics");
    for figure in [r#"muster_tasks_running{queue="default"} 1.0"#, r#"muster_tasks_wait_seconds_bucket{le="+Inf""#] {
        assert!(figures.contains(figure), "{figure}: {figures}");
    }
    sandbox.muster(&["task", "cancel", "last", "--reason", "the input was wrong"]).success();
    follower.wait().success();
    let why = sandbox.muster(&["task", "explain", "last"]).success();
    assert!(why.stdout.contains("was cancelled: the input was wrong"), "{why}");

    // Cancelling a task before it starts also ends its followers.
    let _running = begin();
    sandbox.muster(&["task", "submit", "true"]).success();
    let follower = sandbox.start(&["task", "logs", "-f", "last"]);
    sandbox.muster(&["task", "cancel", "last"]).success();
    follower.wait().success();

    worker.signal(Signal::SIGTERM);
    let says = |text: &str| wait_for(text, PATIENCE, || worker.stderr().contains(text).then_some(()));
    says("Stopping when the running task has finished");
    worker.signal(Signal::SIGTERM);
    says("Killing the running tasks");
    worker.wait().success();
    serving.end().success();
}

/// Counts the processes on this machine with this last argument.
fn processes(argument: &str) -> usize {
    let ending = format!("\0{argument}\0");
    let all = fs_err::read_dir("/proc").unwrap();
    let lines = all.filter_map(|entry| fs_err::read(entry.ok()?.path().join("cmdline")).ok());
    lines.filter(|line| line.ends_with(ending.as_bytes())).count()
}

#[test]
fn nothing_stays_of_what_a_killed_worker_ran() {
    let sandbox = new_sandbox();
    let serving = Serving::start(&sandbox, &["--task-lease", "2s"]);
    let time = format!("1000.{}", std::process::id());
    let script = format!("setsid sleep {time} & sleep {time}");
    let child = |pid: u32| -> u32 {
        let children = fs_err::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap();
        children.split_whitespace().next().unwrap().parse().unwrap()
    };
    // The last process does the work; two watchdogs observe it.
    for killed in [&[2][..], &[0], &[1], &[0, 2], &[1, 2], &[0, 1]] {
        let worker = worker(&sandbox, &["--cpus", "1"]);
        sandbox.muster(&["task", "submit", "--retry", "lost=0", "--", "sh", "-c", &script]).success();
        wait_for("the task to begin", PATIENCE, || (processes(&time) == 2).then_some(()));
        let (guard, keeper) = (worker.pid(), child(worker.pid()));
        let all = [guard, keeper, child(keeper)];
        for pid in killed.iter().map(|index: &usize| all[*index]) {
            // The observed process may have ended already.
            let killed = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL);
            assert!(matches!(killed, Ok(()) | Err(Errno::ESRCH)), "{killed:?}");
        }
        wait_for("its processes to end", PATIENCE, || (processes(&time) == 0).then_some(()));
        sandbox.muster(&["task", "wait", "last"]).exits(1);
        let why = sandbox.muster(&["task", "explain", "last"]).success();
        assert!(why.stdout.contains("lost"), "{why}");
        worker.wait();
    }
    serving.end().success();
}

/// Opens a database with another program's `SQLite`, like an administrator or a backup would.
fn look_from_outside(database: &Path) {
    let script = "import sqlite3, sys; sqlite3.connect(sys.argv[1]).execute('SELECT * FROM sqlite_schema').fetchall()";
    let looked = Command::new("python3").args(["-c", script]).arg(database).output().unwrap();
    assert!(looked.status.success(), "{}", String::from_utf8_lossy(&looked.stderr));
}

#[test]
fn another_program_that_looks_at_the_databases_takes_nothing_from_them() {
    let sandbox = new_sandbox();
    let serving = Serving::start(&sandbox, &[]);
    let databases = [sandbox.state().join("muster.db"), sandbox.state().join("tasks/tasks.db")];
    let logs =
        || databases.each_ref().map(|path| fs_err::metadata(path.with_extension("db-wal")).map(|log| log.ino()).ok());
    sandbox.muster(&["task", "submit", "true"]).success();
    // The controller opens the state again for each of these requests.
    assert_eq!(serving.ask(&[], "/api/v1/clusters").0, "200");
    let before = logs();
    assert!(before.iter().all(Option::is_some), "{before:?}");
    for path in &databases {
        look_from_outside(path);
    }
    assert_eq!(logs(), before, "the logs were removed under the controller");
    sandbox.muster(&["task", "submit", "true"]).success();
    for path in &databases {
        look_from_outside(path);
    }
    sandbox.muster(&["task", "submit", "true"]).success();
    serving.running.kill();
    let serving = Serving::start(&sandbox, &[]);
    let listed = sandbox.muster(&["task", "ls", "--json"]).success().json();
    assert_eq!(listed["tasks"].as_array().unwrap().len(), 3, "{listed}");
    serving.end().success();
}

/// Limits the size of files that a process can write, to simulate a full disk; `unlimited` removes the limit.
fn limit_files(pid: u32, bytes: &str) {
    let limited = Command::new("prlimit").args([&format!("--pid={pid}"), &format!("--fsize={bytes}:")]).status();
    assert!(limited.unwrap().success());
}

#[test]
fn on_a_full_disk_tasks_can_be_looked_at_and_continue() {
    let sandbox = new_sandbox();
    let plain = sandbox.command(&["serve", "--jsonl", "--listen", "127.0.0.1:0", "--task-lease", "4s"]);
    // Otherwise, the signal for exceeding the limit would kill the process.
    let mut serve = Command::new("sh");
    serve.args(["-c", "trap '' XFSZ; exec \"$0\" \"$@\""]).arg(plain.get_program()).args(plain.get_args());
    serve
        .env_clear()
        .envs(plain.get_envs().filter_map(|(name, value)| Some((name, value?))))
        .current_dir(sandbox.work());
    let mut serving = Running::start(serve);
    serving.wait_line(PATIENCE, |_| true).unwrap();
    let worker = worker(&sandbox, &["--cpus", "2"]);
    let script = "until test -e {}; do sleep 0.05; done; echo $MUSTER_ATTEMPT";
    let submit = |until: &str| {
        let script = script.replace("{}", until);
        sandbox.muster(&["task", "submit", "--cwd", utf8(&sandbox.work()), "--", "sh", "-c", &script]).success();
    };
    submit("first");
    submit("second");
    let runs = |id: &str| sandbox.muster(&["task", "explain", id]).success().stdout.contains("is running");
    wait_for("both to begin", PATIENCE, || (runs("1") && runs("2")).then_some(()));

    limit_files(serving.pid(), "4096");
    let refused = sandbox.muster(&["task", "submit", "true"]).exits(1);
    assert!(refused.stderr.contains("disk"), "{refused}");
    let since = Instant::now();
    sandbox.write("first", "");
    // The queue cannot store results now. The worker must keep them for longer than its lease.
    wait_for("more than a lease", PATIENCE, || {
        assert!(runs("1") && runs("2"));
        sandbox.muster(&["task", "ls"]).success();
        (since.elapsed() > Duration::from_secs(6)).then_some(())
    });
    assert!(serving.stderr().contains("cannot write tasks and results"), "{}", serving.stderr());

    limit_files(serving.pid(), "unlimited");
    sandbox.write("second", "");
    sandbox.muster(&["task", "wait", "1-2"]).success();
    for id in ["1", "2"] {
        assert_eq!(sandbox.muster(&["task", "result", id]).success().stdout, "1\n");
    }
    worker.signal(Signal::SIGTERM);
    worker.wait().success();
    serving.signal(Signal::SIGTERM);
    serving.wait().success();
}

#[test]
fn on_a_full_disk_tasks_can_be_cancelled() {
    require_networks();
    // Only this thread and its children see the small disk.
    nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNS).unwrap();
    muster_sys::mount::make_private().unwrap();
    let sandbox = new_sandbox();
    fs_err::create_dir(sandbox.state()).unwrap();
    muster_sys::mount::pseudo("tmpfs", &sandbox.state(), nix::mount::MsFlags::empty(), "size=24M,mode=700").unwrap();
    let serving = Serving::start(&sandbox, &[]);
    let worker = worker(&sandbox, &["--cpus", "1"]);
    sandbox.muster(&["task", "submit", "--", "sleep", "1000"]).success();
    let explained = || sandbox.muster(&["task", "explain", "1"]).success().stdout;
    wait_for("the task to begin", PATIENCE, || explained().contains("is running").then_some(()));
    fs_err::write(sandbox.state().join("filler"), vec![0; 24 << 20]).unwrap_err();
    sandbox.muster(&["task", "cancel", "1"]).success();
    wait_for("the task to end", PATIENCE, || explained().contains("was cancelled").then_some(()));
    worker.signal(Signal::SIGTERM);
    worker.wait().success();
    serving.end().success();
    nix::mount::umount2(&sandbox.state(), nix::mount::MntFlags::MNT_DETACH).unwrap();
}

#[test]
fn a_worker_that_lacks_files_runs_fewer_tasks_at_once_and_fails_none() {
    let sandbox = new_sandbox();
    let serving = Serving::start(&sandbox, &[]);
    let plain = sandbox.command(&["worker", "--cpus", "60"]);
    let mut limited = Command::new("prlimit");
    limited.arg("--nofile=96:96").arg(plain.get_program()).args(plain.get_args()).env_clear();
    limited.envs(plain.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let worker = Running::start(limited);
    sandbox.muster(&["task", "submit", "--wait", "--array", "1-60", "--", "sleep", "0.3"]).success();
    worker.signal(Signal::SIGTERM);
    worker.wait().success();
    serving.end().success();
}

#[test]
fn tasks_do_not_find_what_their_worker_keeps_from_them() {
    let sandbox = new_sandbox();
    let serving = Serving::start(&sandbox, &[]);
    let mut command = sandbox.command(&["worker", "--cpus", "1"]);
    command.env("MUSTER_TOKEN", "hunter2").env("OTHER", "seen");
    let worker = Running::start(command);
    let script = "env; tr '\\0' '\\n' < /proc/$PPID/environ";
    let found = sandbox.muster(&["task", "submit", "--wait", "--", "sh", "-c", script]).success();
    assert!(found.stdout.matches("OTHER=seen").count() == 2 && !found.stdout.contains("hunter2"), "{found}");
    worker.signal(Signal::SIGTERM);
    worker.wait().success();
    serving.end().success();
}

/// Each item holds a lock while it runs, and writes a line once it has the lock.
const SCRIPT: &str = "flock -n lock/{{.}} sh -c 'echo >> runs/{{.}}; sleep 0.0$(({{.}} % 5))' || echo {{.}} >> twice";

/// The progress of the array; `None` while the controller does not answer.
fn look(sandbox: &Sandbox) -> Option<(bool, u64)> {
    let shown = sandbox.muster(&["task", "show", "1", "--json"]);
    let task = (shown.code == 0).then(|| shown.json()["task"].clone())?;
    Some((task["ended_at"].is_string(), task["items"]["succeeded"].as_u64()?))
}

#[test]
fn killed_controllers_and_workers_lose_nothing_and_run_nothing_twice_at_once() {
    let items: u64 = count(300, 100_000);
    let sandbox = new_sandbox();
    let folder = sandbox.work();
    fs_err::create_dir(folder.join("lock")).unwrap();
    fs_err::create_dir(folder.join("runs")).unwrap();
    // Short leases, so that tasks of a killed worker are repeated soon.
    let serve = ["--task-lease", "3s"];
    let mut serving = Serving::start(&sandbox, &serve);
    let start_worker = || worker(&sandbox, &["--cpus", "4"]);
    let mut workers = [start_worker(), start_worker()];
    let range = format!("1-{items}");
    let words = ["task", "submit", "--retry", "lost=1000", "--cwd", utf8(&folder), "--array", &range, "--cpus", "0.5"];
    sandbox.muster(&[&words[..], &["--", "sh", "-c", SCRIPT]].concat()).success();

    let mut random = rand::rng();
    let (mut kills, mut done) = (0, 0);
    let step = items / count(6, 40);
    loop {
        // Some work must be done between two kills.
        let moved = || look(&sandbox).filter(|(is_over, now)| *is_over || *now >= done + step);
        let (is_over, now) = wait_for("more results", Duration::from_mins(5), moved);
        done = now;
        if is_over {
            break;
        }
        let choice = random.random_range(0..4);
        if choice != 0 {
            let killed = std::mem::replace(&mut workers[usize::from(choice == 1)], start_worker());
            killed.kill();
        }
        if choice == 0 || choice == 3 {
            serving.running.kill();
            serving = Serving::start(&sandbox, &serve);
        }
        kills += 1;
    }

    assert_eq!(done, items);
    let twice = fs_err::read_to_string(folder.join("twice")).unwrap_or_default();
    assert_eq!(twice, "", "these ran twice at once");
    let runs = |item: u64| fs_err::read_to_string(folder.join(format!("runs/{item}"))).unwrap().lines().count() as u64;
    let runs: u64 = (1..=items).map(runs).sum();
    figure("tasks", items);
    figure("kills", kills);
    figure("runs_repeated_after_a_loss", runs - items);
    figure("most_concurrent_runs_of_one_item", 1);
    for worker in workers {
        worker.signal(Signal::SIGTERM);
        worker.wait().success();
    }
    serving.end().success();
}
