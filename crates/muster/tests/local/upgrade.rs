//! Sandbox nodes get a new agent by a restart, and their supervisor is replaced.

use std::path::{Path, PathBuf};
use std::process::Command;

use muster_testkit::{
    Output, PATIENCE, Running, Sandbox, install_older, program, replace_program, require_nodes, stripped, wait_for,
};
use nix::sys::signal::Signal;
use serde_json::Value;

const RELEASE: &str = env!("CARGO_PKG_VERSION");
const FILE: &str = "cluster: demo\ngroups: { web: { count: 2, cloud_init: { runcmd: ['echo run >>/srv/runs'] } } }\n";

fn today() -> PathBuf {
    stripped(program!(), env!("CARGO_TARGET_TMPDIR"))
}

/// Creates the cluster with an older program.
fn create(sandbox: &Sandbox, older: &Path) {
    sandbox.write("cluster.yaml", FILE);
    run(sandbox, older, &["up"]).success();
}

fn run(sandbox: &Sandbox, program: &Path, arguments: &[&str]) -> Output {
    let like = sandbox.command::<&str>(&[]);
    let mut command = Command::new(program);
    command.args(arguments).current_dir(sandbox.work()).env_clear();
    command.envs(like.get_envs().filter_map(|(name, value)| Some((name, value?))));
    Running::start(command).wait()
}

fn upgraded(sandbox: &Sandbox) -> Vec<bool> {
    let status = sandbox.muster(&["status", "--json"]).json();
    status["nodes"].as_array().unwrap().iter().map(|node| node["agent"].as_str().unwrap() == RELEASE).collect()
}

fn supervisor(sandbox: &Sandbox) -> Value {
    let identity = sandbox.state().join("clusters/demo/local/shepherd.json");
    serde_json::from_slice(&fs_err::read(identity).unwrap()).unwrap()
}

#[track_caller]
fn assert_has_its_data(sandbox: &Sandbox) {
    for node in ["web-1", "web-2"] {
        assert_eq!(sandbox.muster(&["exec", node, "--", "cat", "/srv/runs"]).success().stdout, "run\n");
    }
}

#[track_caller]
fn assert_prints(output: &Output, text: &str) {
    assert!(output.to_string().contains(text), "{output}");
}

#[test]
#[ignore = "soak long"]
fn up_asks_and_restarts_one_node_after_the_other() {
    require_nodes();
    let folder = tempfile::tempdir().unwrap();
    let program = install_older(&today(), folder.path());
    let sandbox = Sandbox::new(&program);
    create(&sandbox, &program);
    replace_program(&today(), &program);

    assert_prints(&sandbox.muster(&["up"]).exits(64), "one node after the other restarts");
    assert_eq!(upgraded(&sandbox), [false, false]);

    let done = sandbox.muster(&["up", "--yes", "--jsonl"]).success();
    let events = done.stdout.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let phases = events.filter_map(|event| event["phase"].as_str().map(str::to_owned));
    let phases: Vec<String> = phases.filter(|phase| phase == "booting" || phase == "ready").take(4).collect();
    assert_eq!(phases, ["booting", "ready", "booting", "ready"], "{done}");
    assert_eq!(upgraded(&sandbox), [true, true]);
    assert_has_its_data(&sandbox);

    sandbox.muster(&["stop", "--yes"]).success();
    sandbox.muster(&["start"]).success();
    assert_eq!(supervisor(&sandbox)["release"], RELEASE);
}

#[test]
#[ignore = "soak long"]
fn a_node_that_an_older_controller_starts_with_the_new_agent_keeps_its_machine() {
    require_nodes();
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [program, older] = folders.each_ref().map(|folder| install_older(&today(), folder.path()));
    let sandbox = Sandbox::new(&program);
    create(&sandbox, &program);
    let mut controller = sandbox.start(&["serve", "--jsonl", "--listen", "127.0.0.1:0"]);
    assert!(controller.wait_line(PATIENCE, |_| true).is_some(), "{}", controller.stderr());
    let node = || run(&sandbox, &older, &["status", "--json"]).json()["nodes"][0].take();
    let machine = node()["id"].take();

    replace_program(&today(), &program);
    // The connection may end with the node.
    run(&sandbox, &older, &["exec", "web-1", "--", "kill", "1"]);
    wait_for("the end of the repair", PATIENCE, || {
        let node = node();
        // A controller that knows newer agents leaves the node ready.
        (node["agent"] == RELEASE && (node["phase"] == "failed" || node["phase"] == "ready")).then_some(())
    });
    controller.signal(Signal::SIGTERM);
    controller.wait();

    sandbox.muster(&["up", "--yes"]).success();
    assert_eq!(upgraded(&sandbox), [true, true]);
    assert_eq!(sandbox.muster(&["status", "--json"]).json()["nodes"][0]["id"], machine);
    assert_has_its_data(&sandbox);
}

#[test]
fn a_supervisor_with_another_program_is_replaced_with_all_its_nodes() {
    require_nodes();
    let folder = tempfile::tempdir().unwrap();
    let sandbox = Sandbox::new(today());
    create(&sandbox, &install_older(&today(), folder.path()));

    assert_prints(&sandbox.muster(&["up"]).exits(64), "all these nodes restart at once");
    sandbox.muster(&["up", "--yes"]).success();
    assert_eq!(upgraded(&sandbox), [true, true]);
    assert_eq!(supervisor(&sandbox)["release"], RELEASE);
    assert_has_its_data(&sandbox);
}

#[test]
#[ignore = "soak long"]
fn a_node_whose_new_agent_fails_runs_its_former_one() {
    require_nodes();
    let folder = tempfile::tempdir().unwrap();
    let program = install_older(&today(), folder.path());
    let sandbox = Sandbox::new(&program);
    create(&sandbox, &program);
    replace_program(&today(), &program);

    // The upgrade ends its preparation with `sync`. This one makes the new agent look as if it had crashed at its first start.
    let crash = "mount -t tmpfs programs /usr/local/bin && printf '#!/bin/sh\\necho it crashed >/var/lib/muster/upgrade/started' >/usr/local/bin/sync && \
                 chmod +x /usr/local/bin/sync";
    sandbox.muster(&["exec", "web-1", "--", "sh", "-c", crash]).success();
    assert_prints(&sandbox.muster(&["up", "--yes"]).exits(1), "runs again: it crashed");
    assert_eq!(upgraded(&sandbox), [false, false]);

    // The mount has ended with the restart.
    sandbox.muster(&["up", "--yes"]).success();
    assert_eq!(upgraded(&sandbox), [true, true]);
    assert_has_its_data(&sandbox);
}

#[test]
fn a_stopped_node_whose_new_agent_fails_is_not_replaced() {
    require_nodes();
    let folder = tempfile::tempdir().unwrap();
    let (sandbox, older) = (Sandbox::new(today()), install_older(&today(), folder.path()));
    sandbox.write("cluster.yaml", "cluster: demo\ngroups: { web: { count: 1, on_failure: replace } }\n");
    run(&sandbox, &older, &["up"]).success();
    run(&sandbox, &older, &["exec", "web-1", "--", "sh", "-c", "cd /var/lib/muster; rm migrated; mkdir migrated"])
        .success();
    run(&sandbox, &older, &["stop", "--yes"]).success();
    let machine = || sandbox.muster(&["status", "--json"]).json()["nodes"][0]["id"].clone();
    let before = machine();

    for _ in 0..2 {
        let failed = sandbox.muster(&["up", "--yes"]);
        assert!(failed.code != 0 && !failed.stderr.contains("replace:"), "{failed}");
    }
    assert_eq!(machine(), before);
}

#[test]
#[ignore = "soak long"]
fn a_node_that_a_stopped_rollout_has_added_is_upgraded_and_a_killed_upgrade_is_completed() {
    require_nodes();
    let folder = tempfile::tempdir().unwrap();
    let program = install_older(&today(), folder.path());
    let sandbox = Sandbox::new(&program);
    let describe = |check: &str, more: &str| {
        let web = format!(
            "count: 1, rollout: true, files: {{ /etc/a: '{check}' }}, health: {{ commands: ['sh /etc/a'], timeout: 1s }}"
        );
        sandbox.write("cluster.yaml", &format!("cluster: demo\ngroups: {{ web: {{ {web} }}, {more} }}\n"));
    };
    describe("true", "");
    sandbox.muster(&["up"]).success();
    describe("false", "more: { count: 1 }");
    assert_ne!(sandbox.muster(&["up", "--yes"]).code, 0);

    replace_program(&today(), &program);
    describe("true", "more: { count: 1 }");
    sandbox.muster(&["up", "--yes"]).success();
    assert_eq!(upgraded(&sandbox), [true, true]);

    // As after a command that was killed when the new agent had started.
    let mark = "UPDATE node SET record = json_set(record, '$.is_upgrading', json('true'))";
    rusqlite::Connection::open(sandbox.state().join("muster.db")).unwrap().execute(mark, ()).unwrap();
    assert_prints(&sandbox.muster(&["status"]), "has not succeeded");
    sandbox.muster(&["up"]).success();
    assert!(!sandbox.muster(&["status"]).stdout.contains("has not succeeded"));

    let unknown_step = sandbox.muster(&["logs", "web-1", "--step", "unknown"]);
    assert!(unknown_step.code != 0 && !unknown_step.stderr.contains("another release"), "{unknown_step}");
}
