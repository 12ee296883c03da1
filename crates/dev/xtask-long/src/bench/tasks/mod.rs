//! Measures the task queue: programs per second, latency, and the cost of a million waiting tasks; compared with `HyperQueue`,
//! Celery, `xargs` and plain spawning.

pub(super) mod sweep;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use muster_testkit::{Running, Sandbox, Server, python, wait_for};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use xtask::workspace;

use super::http::Client;
use super::measure::{mebibytes, median, milliseconds};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Number of programs and of no-ops for each system
    #[arg(long, default_value_t = 10_000)]
    tasks: u32,
    /// Number of waiting tasks, for the cost of a long queue
    #[arg(long, default_value_t = 1_000_000)]
    waiting: u32,
    /// How often each is measured; the result is the median
    #[arg(long, default_value_t = 3)]
    runs: u32,
}

const LIMIT: Duration = Duration::from_mins(10);
/// Tasks per request.
const REQUEST: u32 = 10_000;
const LIBRARIES: [&str; 1] = ["celery[redis]==5.7.0"];

const METHOD: &str = "Method: everything runs on this machine with two tasks in parallel, one system after the other in one run. \
    *programs* run `/bin/true` and keep exit code and output; ours are an array, Celery's are sent one by one, \
    while `xargs -P2 -n1` and plain spawning (two threads in Rust, output through pipes) keep nothing. *no-ops* \
    end as soon as they are received: ours are separate tasks that a client takes like a worker, Celery's are \
    functions that return immediately. *one at a time* is the median time of 100 tasks from submission to the \
    notification of their end. *waiting* are separate tasks, not an array. HyperQueue 0.27 runs from its Python \
    package, with one worker process for each processor; it keeps no output and no journal. Its standalone program \
    forks a smaller process, and is probably faster.";

pub(super) fn run(args: &Args, program: &Path) -> Result<String> {
    let sandbox = Sandbox::new(program);
    let serving = sandbox.start(&["serve", "--listen", "127.0.0.1:0"]);
    let socket = sandbox.runtime().join("controller.sock");
    wait_for("the controller", LIMIT, || Client::connect(&socket).ok());
    let worker = sandbox.start(&["worker", "--cpus", "2"]);
    let mut client = Client::connect(&socket)?;
    let array = |count: u32| json!({ "command": ["/bin/true"], "items": { "first": 1, "last": count } });

    let programs = best(args.runs, || submit_and_wait(&mut client, &array(args.tasks)))?;
    let one = best(100, || submit_and_wait(&mut client, &json!({ "command": ["/bin/true"] })))?;
    worker.signal(Signal::SIGTERM);
    worker.wait();
    let noops = best(args.runs, || no_ops(&socket, args.tasks))?;
    let million = best(args.runs, || {
        let start = Instant::now();
        let accepted = client.post("/api/v1/tasks", &array(1_000_000))?;
        let took = start.elapsed();
        client.post("/api/v1/tasks/cancel", &json!({ "ids": accepted["ids"] }))?;
        Ok(took)
    })?;
    let depth = depth(&mut client, &serving, args.waiting)?;
    serving.signal(Signal::SIGTERM);
    serving.wait();

    let xargs = best(args.runs, || xargs(args.tasks))?;
    let floor = best(args.runs, || spawn(args.tasks))?;
    let [peer_programs, peer_one] = hyperqueue(args)?;
    let peers = [("Redis", Server::redis(None)), ("RabbitMQ", Server::rabbitmq(None))];
    let rate = |took: Duration| format!("{:.0}/s", f64::from(args.tasks) / took.as_secs_f64());
    let mut text =
        format!("Medians of {} runs.\n\n| | programs | no-ops | one at a time |\n|---|--:|--:|--:|\n", args.runs);
    writeln!(text, "| muster | {} | {} | {} |", rate(programs), rate(noops), milliseconds(one))?;
    writeln!(text, "| HyperQueue | {} | | {} |", rate(peer_programs), milliseconds(peer_one))?;
    for (name, server) in peers {
        let [noop, process, one] = celery(&server, args.tasks)?;
        writeln!(text, "| Celery with {name} | {} | {} | {} |", rate(process), rate(noop), milliseconds(one))?;
    }
    writeln!(text, "| `xargs -P2 -n1` | {} | | |\n| plain spawning | {} | | |", rate(xargs), rate(floor))?;
    let share = floor.as_secs_f64() / programs.as_secs_f64() * 100.0;
    writeln!(
        text,
        "\nPrograms run at {:.2} times the rate of HyperQueue, and at {share:.0} % of plain spawning. An array of a million is accepted in {}.\n",
        peer_programs.div_duration_f64(programs),
        milliseconds(million)
    )?;
    write!(
        text,
        "{depth}\n{METHOD}\n\nAims: 3,000 programs a second, ten times Celery's no-ops, 10 ms for one, 1 s for the array of a million, 200 MB with a million waiting."
    )?;
    Ok(text)
}

pub(super) fn best(runs: u32, mut measure: impl FnMut() -> Result<Duration>) -> Result<Duration> {
    let times = (0..runs).map(|_| measure()).collect::<Result<Vec<_>>>()?;
    median(times).context("there are runs")
}

pub(super) fn submit_and_wait(client: &mut Client, task: &Value) -> Result<Duration> {
    let start = Instant::now();
    let ids = client.post("/api/v1/tasks", task)?["ids"].as_str().context("it has a number")?.to_owned();
    loop {
        let progress = client.get(&format!("/api/v1/tasks/{ids}/progress?wait_ms=30000"))?;
        if progress["over"] == progress["tasks"] {
            ensure!(progress["unsuccessful"] == 0, "{ids} failed: {progress}");
            return Ok(start.elapsed());
        }
    }
}

/// The time from sending the first task to knowing the result of the last: one client submits, one acts as a worker.
pub(super) fn no_ops(socket: &Path, count: u32) -> Result<Duration> {
    let (mut sender, mut worker) = (Client::connect(socket)?, Client::connect(socket)?);
    let hold = json!({ "cpu_milli": 1_000_000_000u64, "memory_bytes": 0, "gpus": 0 });
    let hello = json!({ "protocol": 1, "name": "no-op", "total": hold });
    let path = format!("/api/v1/workers/{}/exchange", worker.post("/api/v1/workers", &hello)?["worker"]);
    let start = Instant::now();
    let sending = std::thread::spawn(move || -> Result<()> {
        let tasks = vec![json!({ "command": ["no-op"] }); 1000];
        for _ in 0..count.div_ceil(1000) {
            sender.post("/api/v1/tasks", &Value::from(tasks.clone()))?;
        }
        Ok(())
    });
    let (mut done, mut seen, mut turn, mut ended) = (0, 0, 0, Vec::new());
    while done < count || !ended.is_empty() {
        turn += 1;
        done += u32::try_from(ended.len())?;
        let wait_ms = if done < count { 1000 } else { 0 };
        let request = json!({ "turn": turn, "seen": seen, "hold": hold, "wait_ms": wait_ms, "ended": ended });
        let reply = worker.post(&path, &request)?;
        let fresh = reply["number"].as_u64().filter(|number| *number > seen);
        seen = fresh.unwrap_or(seen);
        let runs = reply["runs"].as_array().filter(|_| fresh.is_some()).into_iter().flatten();
        let end = |run: &Value| {
            let outcome = json!({ "how": "exited", "code": 0 });
            json!({ "run": run["id"], "outcome": outcome, "started_at": "2026-01-01T00:00:00Z", "duration_us": 0 })
        };
        ended = runs.map(end).collect();
    }
    sending.join().expect("a sender does not panic")?;
    Ok(start.elapsed())
}

/// The cost of accepting one more task, and the memory of all, with an increasing number of waiting tasks.
fn depth(client: &mut Client, serving: &Running, waiting: u32) -> Result<String> {
    let mut text = "| waiting | one more is accepted in | memory |\n|--:|--:|--:|\n".to_owned();
    let tasks = Value::from(vec![json!({ "command": ["/bin/true"] }); REQUEST as usize]);
    let mut sent = 0;
    let start = Instant::now();
    for depth in [1000, waiting] {
        while sent < depth {
            let part = (depth - sent).min(REQUEST);
            let some = Value::from(tasks.as_array().expect("a list")[..part as usize].to_vec());
            client.post("/api/v1/tasks", &some)?;
            sent += part;
        }
        let one = best(101, || {
            let start = Instant::now();
            client.post("/api/v1/tasks", &json!({ "command": ["/bin/true"] }))?;
            Ok(start.elapsed())
        })?;
        writeln!(text, "| {sent} | {} | {} |", milliseconds(one), mebibytes(resident(serving.pid())?))?;
    }
    writeln!(text, "\n{sent} tasks were accepted in {}.", milliseconds(start.elapsed()))?;
    Ok(text)
}

fn resident(pid: u32) -> Result<u64> {
    let status = fs_err::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("a process has memory")?;
    let kib: u64 = line.trim().trim_end_matches(" kB").parse()?;
    Ok(kib << 10)
}

fn xargs(count: u32) -> Result<Duration> {
    let start = Instant::now();
    let script = format!("seq {count} | xargs -P2 -n1 /bin/true");
    ensure!(Command::new("sh").args(["-c", &script]).status()?.success(), "xargs failed");
    Ok(start.elapsed())
}

fn spawn(count: u32) -> Result<Duration> {
    let start = Instant::now();
    let half = move || {
        (0..count / 2).try_for_each(|_| {
            let output = Command::new("/bin/true").stdin(Stdio::null()).output()?;
            ensure!(output.status.success(), "/bin/true failed");
            Ok(())
        })
    };
    let other = std::thread::spawn(half);
    half()?;
    other.join().expect("it does not panic")?;
    Ok(start.elapsed())
}

/// The times for the programs, and for a single one.
fn hyperqueue(args: &Args) -> Result<[Duration; 2]> {
    let mut command = Command::new(interpreter("hyperqueue-1", &["hyperqueue==0.27.0"])?);
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/src/bench/hyperqueue_peer.py"));
    command.args([args.tasks, args.runs].map(|number| number.to_string()));
    // Its server listens on all addresses.
    let network = muster_testkit::Network::new();
    let _inside = network.enter();
    let printed = Running::start(command).wait_within(LIMIT).success().stdout;
    let seconds: [f64; 2] = serde_json::from_str(printed.lines().last().unwrap_or_default())?;
    Ok(seconds.map(Duration::from_secs_f64))
}

/// The times for no-ops, for programs, and for a single program.
fn celery(server: &Server, count: u32) -> Result<[Duration; 3]> {
    let python = interpreter("celery-1", &LIBRARIES)?;
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/src/bench/celery_peer.py");
    let redis = Server::redis(None);
    let command = |words: &[&str]| {
        let mut command = Command::new(&python);
        command.arg(script).args(words).env("BROKER", server.address()).env("RESULTS", redis.address());
        command
    };
    let worker = Running::start(command(&["worker"]));
    let output = Running::start(command(&["client", &count.to_string()])).wait_within(LIMIT).success();
    worker.signal(Signal::SIGTERM);
    worker.wait();
    let figures = output.any_json();
    let figure = |name: &str| figures[name].as_f64().map(Duration::from_secs_f64).with_context(|| format!("no {name}"));
    Ok([figure("noop_s")?, figure("process_s")?, figure("one_s")?])
}

pub(super) fn interpreter(name: &str, libraries: &[&str]) -> Result<PathBuf> {
    let folder = workspace::root().join("target/tmp");
    fs_err::create_dir_all(&folder)?;
    let folder = folder.to_str().context("the target folder's path is a text")?;
    Ok(python(folder, name, libraries))
}
