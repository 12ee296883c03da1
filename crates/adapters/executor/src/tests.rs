//! Runs real programs, and checks their output and that none of their processes remain.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use muster_containers::{Engine, Settings};
use muster_sys::cgroup::Cgroups;
use muster_task::{
    Batch, BundledFile, Container, Ended, Outcome, OutputChunk, Resources, Run, RunId, Stream, TaskId, TaskSpec,
};
use muster_types::Redacted;
use parking_lot::Mutex;

use crate::container::{count, has_paused};
use crate::{Assignment, Halt, Shared, Sink, Slot};

#[derive(Default)]
struct Kept(Mutex<Vec<OutputChunk>>);

impl Sink for Kept {
    fn has_room(&self) -> bool {
        true
    }

    fn take(&self, chunk: OutputChunk) {
        self.0.lock().push(chunk);
    }
}

impl Kept {
    fn text(&self, stream: Stream) -> Vec<u8> {
        let chunks = self.0.lock();
        let mut text = Vec::new();
        for chunk in chunks.iter().filter(|chunk| chunk.stream == stream) {
            assert_eq!(chunk.offset, text.len() as u64);
            text.extend_from_slice(&chunk.data.0);
        }
        text
    }
}

/// Accepts nothing until it is opened.
#[derive(Default)]
struct Narrow {
    kept: Kept,
    is_open: AtomicBool,
}

impl Sink for Narrow {
    fn has_room(&self) -> bool {
        self.is_open.load(Ordering::Relaxed)
    }

    fn take(&self, chunk: OutputChunk) {
        self.kept.take(chunk);
    }
}

fn shared() -> Arc<Shared> {
    static SHARED: std::sync::OnceLock<Arc<Shared>> = std::sync::OnceLock::new();
    let made = || {
        let runtime = Box::leak(Box::new(tokio::runtime::Builder::new_current_thread().build().unwrap()));
        let _entered = runtime.enter();
        let environment = BTreeMap::from([("PATH".to_owned(), "/usr/bin:/bin".to_owned())]);
        Arc::new(Shared::new(environment, None).unwrap())
    };
    Arc::clone(SHARED.get_or_init(made))
}

fn slot() -> Slot {
    static NUMBER: AtomicUsize = AtomicUsize::new(1);
    Slot::new(shared(), NUMBER.fetch_add(1, Ordering::Relaxed)).unwrap()
}

fn shell(script: &str) -> TaskSpec {
    TaskSpec { command: ["sh", "-c", script].map(str::to_owned).to_vec(), ..TaskSpec::default() }
}

fn assignment(spec: TaskSpec) -> Assignment {
    let run = Run { id: RunId { task: TaskId(7), item: 3, attempt: 1 }, reply: 1, value: None, returned: 0 };
    Assignment { run, spec: Arc::new(spec), gpus: Vec::new() }
}

fn run(spec: TaskSpec) -> Ended {
    slot().run(&assignment(spec), &Kept::default())
}

#[test]
fn code_signal_and_both_streams_are_kept() {
    let ended = run(shell("echo out; echo err >&2; exit 3"));
    assert_eq!(ended.outcome, Outcome::Exited { code: 3 });
    assert_eq!((ended.stdout.0.as_slice(), ended.stderr.0.as_slice()), (&b"out\n"[..], &b"err\n"[..]));
    assert!(ended.memory_bytes_max > 100_000 && ended.duration_us > 0, "{ended:?}");
    assert_eq!(run(shell("kill -USR1 $$")).outcome, Outcome::Signalled { signal: 10 });
    let missing = TaskSpec { command: vec!["no-such-program".to_owned()], ..TaskSpec::default() };
    let Outcome::NotStarted { message } = run(missing).outcome else { panic!("expected a failure to start") };
    assert!(message.contains("no-such-program"), "{message}");
    let nowhere = TaskSpec { directory: Some("/no/such/folder".to_owned()), ..shell("true") };
    assert!(matches!(run(nowhere).outcome, Outcome::NotStarted { message } if message.contains("/no/such/folder")));
}

#[test]
fn the_environment_includes_the_worker_s_unless_the_task_replaces_it() {
    let env = BTreeMap::from([("A".to_owned(), Redacted::new("1 2".to_owned()))]);
    let mut task = assignment(TaskSpec { env: env.clone(), ..shell("env | sort | grep -v ^PWD= | grep -v ^_=") });
    task.run.value = Some("x".to_owned());
    let ended = slot().run(&task, &Kept::default());
    let expected = "A=1 2\nMUSTER_ATTEMPT=1\nMUSTER_ITEM=x\nMUSTER_ITEM_INDEX=3\nMUSTER_RUN=7.3/1\nMUSTER_TASK_ID=7\nPATH=/usr/bin:/bin\n";
    assert_eq!(String::from_utf8(ended.stdout.0).unwrap(), expected);
    let alone = TaskSpec { command: vec!["env".to_owned()], env, env_only: true, ..TaskSpec::default() };
    assert_eq!(run(alone).stdout.0, b"A=1 2\n");
}

#[test]
fn a_failed_run_keeps_its_folder_with_the_sent_script_and_reports_its_last_error() {
    let script = b"#!/bin/sh\necho evidence >log; seq 100000 >&2; echo \"no $1\" >&2; exit 3\n".to_vec();
    let files = vec![BundledFile::new("bin/analyse", script)];
    let mut task = assignment(TaskSpec { files, ..TaskSpec::new(&["bin/analyse", "{{.}}"]) });
    task.run.value = Some("liver".to_owned());
    let details = slot().run(&task, &Kept::default()).details;
    assert_eq!(details.error.as_deref(), Some("no liver"));
    let folder = std::path::PathBuf::from(details.folder.unwrap());
    assert_eq!(fs_err::read_to_string(folder.join("log")).unwrap(), "evidence\n");
    fs_err::remove_dir_all(folder.parent().unwrap()).unwrap();
}

#[test]
fn a_sent_script_without_outputs_keeps_the_files_that_it_writes() {
    let run_script = |script: &str| {
        let files = vec![BundledFile::new("script", script.into())];
        run(TaskSpec { files, ..TaskSpec::new(&["sh", "script"]) }).details
    };
    assert_eq!(run_script("echo only printed").folder, None);
    let details = run_script("echo 42 >result");
    assert!(details.notes[0].starts_with("it has written files"), "{details:?}");
    let folder = std::path::PathBuf::from(details.folder.unwrap());
    assert_eq!(fs_err::read_to_string(folder.join("result")).unwrap(), "42\n");
    fs_err::remove_dir_all(folder.parent().unwrap()).unwrap();
}

#[test]
fn a_run_says_when_its_node_lacks_the_folder_of_its_submitter() {
    let notes = run(TaskSpec { submitted_from: Some("/no/such/folder".to_owned()), ..shell("true") }).details.notes;
    assert!(notes[0].starts_with("its node has no folder /no/such/folder, so it ran in /"), "{notes:?}");
}

#[test]
fn output_beyond_the_limit_is_forwarded_completely() {
    let spec = TaskSpec { output_bytes_max: Some(1000), ..shell("seq 100000; echo few >&2") };
    let kept = Kept::default();
    let ended = slot().run(&assignment(spec), &kept);
    let all: String = (1..=100_000).map(|number| number.to_string() + "\n").collect();
    assert_eq!(ended.stdout.0, all.as_bytes()[..1000]);
    assert_eq!((ended.stdout_bytes, ended.stderr_bytes), (all.len() as u64, 0));
    assert!(kept.text(Stream::Stdout) == all.as_bytes() && kept.text(Stream::Stderr).is_empty());
}

#[test]
fn output_of_an_active_run_is_forwarded() {
    let folder = tempfile::tempdir().unwrap();
    let go = folder.path().join("go");
    let spec = shell(&format!("echo begun; until test -e {}; do sleep 0.01; done; echo over", go.display()));
    let kept = Kept::default();
    std::thread::scope(|scope| {
        let running = scope.spawn(|| slot().run(&assignment(spec), &kept));
        let passed_on = || (kept.text(Stream::Stdout) == b"begun\n").then_some(());
        muster_testkit::wait_for("the first line", Duration::from_secs(30), passed_on);
        fs_err::write(&go, "").unwrap();
        assert_eq!(running.join().unwrap().stdout.0, b"begun\nover\n");
    });
}

/// Whether a process with this argument exists. Zombies have no arguments.
fn is_there(mark: &str) -> bool {
    let processes = fs_err::read_dir("/proc").unwrap().flatten();
    processes.filter(|entry| entry.file_name().to_string_lossy().parse::<u32>().is_ok()).any(|entry| {
        let words = fs_err::read(entry.path().join("cmdline")).unwrap_or_default();
        words.split(|byte| *byte == 0).any(|word| word == mark.as_bytes())
    })
}

#[test]
fn no_process_of_a_run_remains() {
    // In another process group, in another session, and orphaned.
    let script = "sleep 98761 & setsid sleep 98761 & (setsid sleep 98761 &) ; bash -mc 'sleep 98761 &'; echo started";
    let begun = Instant::now();
    let ended = run(shell(script));
    assert_eq!((ended.outcome, ended.stdout.0.as_slice()), (Outcome::Exited { code: 0 }, &b"started\n"[..]));
    assert!(!is_there("98761"));
    assert!(begun.elapsed() < Duration::from_mins(1));
}

#[test]
fn processes_of_a_killed_worker_end_before_the_next_attempt() {
    let mut slot = slot();
    // A worker with the same pid as this process, but started at another time.
    let name = format!("{}{}-1-0", crate::process_group::prefix().unwrap(), std::process::id());
    let cgroups = Cgroups::detect(&name).unwrap();
    if cgroups.places("slot-1").is_empty() || cgroups.create("slot-1").is_err() {
        muster_testkit::skipped("this user has no cgroups, which are needed to find leftover processes");
    }
    let mut left = Command::new("sleep").arg("20").spawn().unwrap();
    cgroups.add("slot-1", left.id()).unwrap();
    let mut again = assignment(shell("true"));
    again.run.id.attempt = 2;
    assert_eq!(slot.run(&again, &Kept::default()).outcome, Outcome::Exited { code: 0 });
    assert_eq!(left.wait().unwrap().code(), None);
}

#[test]
fn a_timeout_and_a_stop_signal_end_a_run() {
    let spec = TaskSpec { timeout_ms: Some(50), ..shell("sleep 98762 & wait") };
    assert_eq!(run(spec).outcome, Outcome::TimedOut);
    // The task ignores SIGTERM, and is killed when that is requested.
    let mut slot = slot();
    let (stop_signal, task) =
        (slot.stop_signal(), assignment(shell("trap '' TERM; echo deaf; while :; do sleep 0.1; done")));
    let id = task.run.id;
    stop_signal.set(RunId { attempt: 2, ..id }, Halt::Now);
    let kept = Kept::default();
    let ended = std::thread::scope(|scope| {
        let running = scope.spawn(|| slot.run(&task, &kept));
        let deaf = || (kept.text(Stream::Stdout) == b"deaf\n").then_some(());
        muster_testkit::wait_for("the first line", Duration::from_secs(30), deaf);
        stop_signal.set(id, Halt::Gently);
        stop_signal.set(id, Halt::Now);
        running.join().unwrap()
    });
    assert_eq!(ended.outcome, Outcome::Stopped);
    assert!(!is_there("98762"));
    // A signal for the previous run does not affect the next one.
    assert_eq!(slot.run(&assignment(TaskSpec { ..shell("true") }), &kept).outcome, Outcome::Stopped);
    let mut next = assignment(shell("true"));
    next.run.id.item = 9;
    assert_eq!(slot.run(&next, &kept).outcome, Outcome::Exited { code: 0 });
}

#[test]
fn a_batch_runs_each_number_and_reports_failures() {
    let batch = Batch { first: 1, last: 10, step: 1, parallel: 3 };
    let script = "echo run {{.}}.cfg; test {{.}} != 4 || exit 5; test {{.}} != 7 || exit 6";
    let ended = run(TaskSpec { batch: Some(batch), ..shell(script) });
    assert_eq!(ended.outcome, Outcome::Exited { code: 5 });
    let text = String::from_utf8(ended.stdout.0).unwrap();
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines.len(), 10);
    assert!(lines.contains(&"10: run 10.cfg") && lines.contains(&"4: run 4.cfg"), "{lines:?}");
    let mut failed = ended.failed_items;
    failed.sort();
    assert_eq!(failed, ["4: exited with code 5", "7: exited with code 6"]);
    let one_at_a_time =
        TaskSpec { batch: Some(Batch { first: 1, last: 3, step: 2, parallel: 0 }), ..shell("echo {{.}}") };
    assert_eq!(run(one_at_a_time).stdout.0, b"1: 1\n3: 3\n");
}

#[test]
fn a_run_that_exceeds_its_memory_limit_is_recognised() {
    let cgroups = muster_sys::cgroup::Cgroups::detect("look").unwrap();
    if !nix::unistd::geteuid().is_root() || !cgroups.can_limit() {
        muster_testkit::skipped("limiting memory needs root and a memory controller");
    }
    // The whole output is one line, which `tail` keeps in memory.
    let mut greedy = shell("head -c 300M /dev/zero | tail -n 1");
    greedy.needs.memory_bytes = 20 << 20;
    assert_eq!(run(greedy).outcome, Outcome::OutOfMemory);
    let mut hidden = shell("head -c 300M /dev/zero | tail -n 1 | sort");
    hidden.needs.memory_bytes = 20 << 20;
    assert_eq!(run(hidden).outcome, Outcome::OutOfMemory);
    let mut modest = shell("echo enough");
    modest.needs.memory_bytes = 20 << 20;
    assert_eq!(run(modest).outcome, Outcome::Exited { code: 0 });
}

#[test]
fn a_container_s_code_and_output_are_kept_and_it_is_removed() {
    let docker = muster_testkit::Server::docker();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let settings = Settings::new([("DOCKER_HOST".to_owned(), docker.address())]);
    let engine = runtime.block_on(Engine::find(settings)).unwrap().unwrap();
    let shared = {
        let _entered = runtime.enter();
        Arc::new(Shared::new(BTreeMap::from([("ONLY".to_owned(), "here".to_owned())]), Some(engine.clone())).unwrap())
    };
    let mut slot = Slot::new(shared, 1).unwrap();
    let within = |image: &str, script: &str| TaskSpec {
        container: Some(Container { image: image.to_owned(), name: None }),
        env: BTreeMap::from([("A".to_owned(), Redacted::new("1".to_owned()))]),
        ..shell(script)
    };
    let kept = Kept::default();
    let ended = slot.run(&assignment(within("ubuntu", "echo out $A $ONLY; echo err >&2; exit 3")), &kept);
    assert_eq!(ended.outcome, Outcome::Exited { code: 3 });
    assert_eq!((ended.stdout.0.as_slice(), ended.stderr.0.as_slice()), (&b"out 1\n"[..], &b"err\n"[..]));

    let long = Kept::default();
    let ended = slot.run(&assignment(within("ubuntu", "exec seq 1 100000")), &long);
    assert_eq!((ended.stdout_bytes, long.text(Stream::Stdout).len()), (588_895, 588_895));

    let bytes: Vec<u8> = (0..=255).collect();
    let octal: Vec<String> = bytes.iter().map(|byte| format!("\\{byte:03o}")).collect();
    let binary = slot.run(&assignment(within("ubuntu", &format!("printf '{}'", octal.concat()))), &kept);
    assert_eq!(binary.stdout.0, bytes);

    // No output is accepted for a while, so the container must be kept from exiting: the engine would drop the rest.
    let narrow = Narrow::default();
    let ended = std::thread::scope(|scope| {
        let running = scope.spawn(|| slot.run(&assignment(within("ubuntu", "exec seq 1 400000")), &narrow));
        let is_paused = || runtime.block_on(has_paused(&engine)).then_some(());
        muster_testkit::wait_for("a paused container", Duration::from_mins(2), is_paused);
        narrow.is_open.store(true, Ordering::Relaxed);
        running.join().unwrap()
    });
    assert_eq!((ended.stdout_bytes, narrow.kept.text(Stream::Stdout).len()), (2_688_895, 2_688_895));

    let Outcome::NotStarted { message } = slot.run(&assignment(within("no.such.host:1/x", "true")), &kept).outcome
    else {
        panic!("expected a missing image")
    };
    assert!(message.contains("no.such.host"), "{message}");
    let missing = TaskSpec { command: vec!["no-such-program".to_owned()], ..within("ubuntu", "") };
    assert!(
        matches!(slot.run(&assignment(missing), &kept).outcome, Outcome::NotStarted { message } if message.contains("no-such-program"))
    );

    let too_long = TaskSpec { timeout_ms: Some(300), ..within("ubuntu", "exec sleep 1000") };
    assert_eq!(slot.run(&assignment(too_long), &kept).outcome, Outcome::TimedOut);

    let greedy = TaskSpec {
        needs: Resources { memory_bytes: 30 << 20, ..Resources::default() },
        ..within("ubuntu", "exec tail -c 1000000000 /dev/zero")
    };
    assert_eq!(slot.run(&assignment(greedy), &kept).outcome, Outcome::OutOfMemory);
    assert_eq!(runtime.block_on(count(&engine)), 0);
}
