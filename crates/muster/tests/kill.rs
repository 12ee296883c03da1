//! Commands are killed at any step, also with a simulated power failure, and run again: the result is always the same.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::collections::{BTreeMap, BTreeSet};

use muster_testkit::{PATIENCE, Sandbox, Traces, count, figure, program, require_nodes};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

const FILE: &str =
    "cluster: killed\ngroups:\n  db: { count: 1 }\n  web:\n    count: 2..4\n    recipe: hello\n    needs: [db]\n";
/// Number of kills for each command in a soak test, 200 in total; every tenth also cuts the power of the whole cluster.
const KILLS_OF_UP: (u64, u64) = (4, 60);
const KILLS_OF_DOWN: (u64, u64) = (4, 50);
const KILLS_OF_SCALE: (u64, u64) = (4, 60);
const KILLS_OF_REPLACE: (u64, u64) = (2, 30);
const POWER_EVERY: u64 = 10;

/// A deterministic sequence, so that a failing test can be repeated; the seed is printed.
struct Numbers(u64);

impl Numbers {
    fn below(&mut self, limit: usize) -> usize {
        // xorshift64.
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 % limit as u64).unwrap()
    }
}

fn seed() -> u64 {
    let seed = std::env::var("MUSTER_TEST_SEED").ok().and_then(|text| text.parse().ok()).unwrap_or(20_261_120);
    figure("seed", seed);
    seed
}

/// The steps that a run logs: what it is about to do and what it has done.
fn steps(sandbox: &Sandbox, arguments: &[&str]) -> Vec<String> {
    let events = sandbox.muster(arguments).success().json_lines();
    events.iter().map(step).collect()
}

/// An event without values that differ between runs.
fn step(event: &Value) -> String {
    let text = |key: &str| event[key].as_str().unwrap_or_default().to_owned();
    let parts = [text("type"), text("action"), text("phase"), text("step"), text("outcome")];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
}

/// Runs a command until it has printed `after` events, then kills it. Returns the last event, and whether it was still running.
fn kill_after(sandbox: &Sandbox, arguments: &[&str], after: usize) -> (String, bool) {
    let mut running = sandbox.start(arguments);
    let mut seen = 0;
    let line = running.wait_line(PATIENCE, |_| {
        seen += 1;
        seen > after
    });
    let alive = running.is_running();
    let last = line.map_or_else(|| "its end".to_owned(), |line| step(&serde_json::from_str(&line).unwrap()));
    // A process that has already ended is a valid case, but not the intended one.
    let output = running.kill();
    (last, alive && output.code == 137)
}

/// Kills the process that runs the cluster's nodes, and thereby all nodes, like a power failure.
fn cut_the_power(sandbox: &Sandbox) {
    let identity = sandbox.state().join("clusters/killed/local/shepherd.json");
    // Before the first machine is created, there is no such process.
    let Ok(text) = fs_err::read(identity) else { return };
    let identity: Value = serde_json::from_slice(&text).unwrap();
    let pid = Pid::from_raw(i32::try_from(identity["pid"].as_i64().unwrap()).unwrap());
    // It may have ended already, if there are no machines left.
    kill(pid, Signal::SIGKILL).ok();
}

/// The nodes of the cluster, with values that must be the same for all runs.
fn state(sandbox: &Sandbox) -> Vec<(String, String, String)> {
    let status = sandbox.muster(&["status", "--json"]).success().json();
    let text = |node: &Value, key: &str| node[key].as_str().unwrap_or_default().to_owned();
    let nodes = status["nodes"].as_array().unwrap().clone();
    nodes.iter().map(|node| (text(node, "name"), text(node, "group"), text(node, "phase"))).collect()
}

/// Counts the folders of the cluster's machines, which the provider lists.
fn machines(sandbox: &Sandbox) -> usize {
    fs_err::read_dir(sandbox.state().join("clusters/killed/local/machines")).unwrap().count()
}

#[derive(Default)]
struct Tally {
    steps: BTreeMap<String, u32>,
    running: u64,
    total: u64,
    power: u64,
}

impl Tally {
    /// Kills a command once, and sometimes cuts the power as well. Returns a description for messages.
    fn kill(&mut self, sandbox: &Sandbox, arguments: &[&str], after: usize) -> String {
        let (step, running) = kill_after(sandbox, arguments, after);
        let reported = format!("kill {}, after {after} events ({step})", self.total);
        *self.steps.entry(step).or_default() += 1;
        self.total += 1;
        self.running += u64::from(running);
        if self.total % POWER_EVERY == 2 {
            self.power += 1;
            cut_the_power(sandbox);
            return format!("{reported}, then without power");
        }
        reported
    }

    fn report(&self, command: &str) {
        let kinds: BTreeSet<&str> = self.steps.keys().filter_map(|step| step.split(' ').next()).collect();
        figure(&format!("{command}-kills"), self.total);
        figure(&format!("{command}-kills-while-running"), self.running);
        figure(&format!("{command}-power-cuts"), self.power);
        figure(
            &format!("{command}-steps-killed-at"),
            format!("{} ({})", self.steps.len(), Vec::from_iter(kinds).join(", ")),
        );
        assert!(
            self.running * 10 >= self.total * 9,
            "only {} of {} kills hit a running {command}",
            self.running,
            self.total
        );
    }
}

/// Creates the sandbox with the cluster file.
fn cluster() -> Sandbox {
    let sandbox = Sandbox::new(program!());
    sandbox.write("cluster.yaml", FILE);
    sandbox
}

fn assert_state(sandbox: &Sandbox, wanted: &[(String, String, String)], reported: &str) {
    assert_eq!(state(sandbox), wanted, "{reported}");
    assert_eq!(machines(sandbox), wanted.len(), "{reported}");
    let plan = sandbox.muster(&["plan", "--detailed-exitcode"]);
    assert_eq!(plan.code, 0, "{reported}: {}{}", plan.stdout, plan.stderr);
}

#[test]
fn kill_up_anywhere_and_up_continues() {
    require_nodes();
    let sandbox = cluster();
    let up = ["up", "--jsonl", "--yes"];
    let undisturbed = steps(&sandbox, &up);
    let wanted = state(&sandbox);
    sandbox.muster(&["down", "--yes"]).success();
    let before = sandbox.traces();
    let mut numbers = Numbers(seed());
    let mut tally = Tally::default();
    for _ in 0..count(KILLS_OF_UP.0, KILLS_OF_UP.1) {
        // The last event is the end of the run, after which there is almost nothing left to kill.
        let reported = tally.kill(&sandbox, &up, numbers.below(undisturbed.len() - 1));
        sandbox.muster(&up).success();
        assert_state(&sandbox, &wanted, &reported);
        sandbox.muster(&["down", "--yes"]).success();
        Traces::assert_same(&before, &sandbox.traces());
    }
    tally.report("up");
}

#[test]
fn kill_down_anywhere_and_down_continues() {
    require_nodes();
    let sandbox = cluster();
    sandbox.muster(&["up"]).success();
    let down = ["down", "--jsonl", "--yes", "killed"];
    let undisturbed = steps(&sandbox, &down);
    let before = sandbox.traces();
    let mut numbers = Numbers(seed());
    let mut tally = Tally::default();
    for _ in 0..count(KILLS_OF_DOWN.0, KILLS_OF_DOWN.1) {
        sandbox.muster(&["up"]).success();
        let reported = tally.kill(&sandbox, &down, numbers.below(undisturbed.len() - 1));
        // Either it had finished before the signal, or it is run again.
        if sandbox.muster(&["ls", "--json"]).success().json()["clusters"] != serde_json::json!([])
            || sandbox.state().join("clusters/killed").exists()
        {
            sandbox.muster(&["down", "--yes", "killed"]).success();
        }
        assert_eq!(before.difference(&sandbox.traces()), Vec::<String>::new(), "{reported}");
    }
    tally.report("down");
}

#[test]
#[ignore = "soak long"]
fn kill_scale_anywhere_and_scale_continues() {
    require_nodes();
    let sandbox = cluster();
    let before = sandbox.traces();
    sandbox.muster(&["up"]).success();
    let scale = |number: usize| ["scale".to_owned(), format!("web={number}"), "--jsonl".to_owned(), "--yes".to_owned()];
    let scaled = |number: usize| {
        let arguments = scale(number);
        steps(&sandbox, &arguments.each_ref().map(String::as_str))
    };
    // Scales from two to four nodes and back once, to record the events and results of undisturbed runs.
    scaled(2);
    let few = (2, state(&sandbox), scaled(4).len());
    let many = (4, state(&sandbox), scaled(2).len());
    let mut numbers = Numbers(seed());
    let mut tally = Tally::default();
    for round in 0..count(KILLS_OF_SCALE.0, KILLS_OF_SCALE.1) {
        let ((_, _, events), (number, wanted, _)) = if round % 2 == 0 { (&few, &many) } else { (&many, &few) };
        let arguments = scale(*number);
        let arguments = arguments.each_ref().map(String::as_str);
        let reported = tally.kill(&sandbox, &arguments, numbers.below(events - 1));
        sandbox.muster(&arguments).success();
        assert_state(&sandbox, wanted, &reported);
    }
    sandbox.muster(&["down", "--yes"]).success();
    Traces::assert_same(&before, &sandbox.traces());
    tally.report("scale");
}

#[test]
fn kill_a_replacement_anywhere_and_up_continues() {
    require_nodes();
    let sandbox = cluster();
    let before = sandbox.traces();
    sandbox.muster(&["up"]).success();
    let wanted = state(&sandbox);
    let replace = ["up", "--replace", "web-2", "--jsonl", "--yes"];
    let undisturbed = steps(&sandbox, &replace);
    let mut numbers = Numbers(seed());
    let mut tally = Tally::default();
    for _ in 0..count(KILLS_OF_REPLACE.0, KILLS_OF_REPLACE.1) {
        let reported = tally.kill(&sandbox, &replace, numbers.below(undisturbed.len() - 1));
        sandbox.muster(&["up", "--yes"]).success();
        assert_state(&sandbox, &wanted, &reported);
    }
    sandbox.muster(&["down", "--yes"]).success();
    Traces::assert_same(&before, &sandbox.traces());
    tally.report("replace");
}
