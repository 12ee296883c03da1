//! The supervisor of a cluster: how commands find it, and how it ends.

use muster_testkit::{Running, Sandbox, program, require_nodes, wait_for};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

fn cluster() -> Sandbox {
    require_nodes();
    let sandbox = Sandbox::new(program!());
    sandbox.write("cluster.yaml", "cluster: demo\ngroups: { n: { count: 1 } }\n");
    sandbox.muster(&["up"]).success();
    sandbox
}

fn supervisor(sandbox: &Sandbox) -> Pid {
    let identity = fs_err::read(sandbox.state().join("clusters/demo/local/shepherd.json")).unwrap();
    let identity: serde_json::Value = serde_json::from_slice(&identity).unwrap();
    Pid::from_raw(identity["pid"].as_i64().unwrap().try_into().unwrap())
}

fn signal_and_wait(sandbox: &Sandbox, signal: Signal) {
    let pid = supervisor(sandbox);
    kill(pid, signal).unwrap();
    let has_ended = || muster_sys::process::start_ticks(pid.as_raw().cast_unsigned()).is_err();
    wait_for("the end of the supervisor", muster_testkit::PATIENCE, || has_ended().then_some(()));
}

#[test]
fn it_is_found_from_another_runtime_folder() {
    let sandbox = cluster();
    let elsewhere = |words: &[&str]| {
        let mut command = sandbox.command(words);
        command.env("XDG_RUNTIME_DIR", sandbox.root().join("elsewhere"));
        Running::start(command).wait().success()
    };
    let before = supervisor(&sandbox);
    elsewhere(&["plan", "--detailed-exitcode"]);
    assert_eq!(elsewhere(&["exec", "n-1", "--", "hostname"]).stdout, "n-1\n");
    assert_eq!(supervisor(&sandbox), before);
    elsewhere(&["down", "--yes"]);
    assert_eq!(sandbox.traces().number("process"), 0, "{}", sandbox.traces());
}

#[test]
fn without_its_socket_its_nodes_do_not_count_as_stopped() {
    let sandbox = cluster();
    sandbox.muster(&["exec", "n-1", "--", "touch", "/srv/kept"]).success();
    fs_err::remove_dir_all(sandbox.runtime()).unwrap();
    let refused = sandbox.muster(&["down", "--yes"]);
    assert!(refused.code != 0 && refused.stderr.contains(&format!("`kill {}`", supervisor(&sandbox))), "{refused}");
    signal_and_wait(&sandbox, Signal::SIGTERM);
    sandbox.muster(&["up"]).success();
    sandbox.muster(&["exec", "n-1", "--", "ls", "/srv/kept"]).success();
    sandbox.muster(&["down", "--yes"]).success();
}

#[test]
fn the_signal_of_systemd_shuts_its_nodes_down() {
    let sandbox = cluster();
    let daemon = "(trap 'touch /srv/stopped' TERM; touch /srv/ready; sleep 999 & wait) >/dev/null 2>&1 &
                  until [ -e /srv/ready ]; do sleep 0.1; done";
    sandbox.muster(&["exec", "n-1", "--", "sh", "-c", daemon]).success();
    signal_and_wait(&sandbox, Signal::SIGURG);
    sandbox.muster(&["start"]).success();
    sandbox.muster(&["exec", "n-1", "--", "ls", "/srv/stopped"]).success();
    sandbox.muster(&["down", "--yes"]).success();
}
