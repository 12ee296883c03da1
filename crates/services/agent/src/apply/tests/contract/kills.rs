//! Continues from every state in which a kill could leave the disk. strace stops an agent after each of its writes, and the
//! disk is copied; that needs one process for each host instead of one for each write. Outside of a soak, the
//! test continues from every fifth state.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::{EMPTY, Host, Tree, chosen_samples, send_content, taken_over};
use crate::apply::tests::agent_in;

/// Names the folder of the node in the process that is stopped.
const VARIABLE: &str = "MUSTER_TEST_NODE";
const CALLS: &str = "write,?rename,?renameat,renameat2,?unlink,unlinkat,?rmdir";

#[tokio::test]
#[ignore = "soak long"]
async fn every_kind_continues_after_a_kill_at_any_write() {
    match std::env::var_os(VARIABLE) {
        Some(folder) => apply_all(Path::new(&folder)).await,
        None => continue_from_each_write().await,
    }
}

async fn apply_all(folder: &Path) {
    let agent = agent_in(folder, "boot-1", false);
    for document in fs_err::read_to_string(folder.join("documents")).unwrap().lines() {
        fs_err::write(folder.join("current"), document).unwrap();
        send_content(&agent, &folder.join("root")).await;
        agent.apply(document).await;
    }
}

async fn continue_from_each_write() {
    if Command::new("strace").arg("-V").output().is_err() {
        muster_testkit::skipped("strace is not installed; `cargo xtask setup` installs it");
    }
    for (kind, sample) in chosen_samples() {
        let mut hosts = Host::both(kind, &sample);
        if taken_over::KINDS.contains(&kind) {
            hosts.push(Host::with_the_same(kind, &sample).await);
        }
        for host in hosts {
            let folder = host.node.folder.path();
            let states = states_after_writes(&host);
            // Writes of two threads can share one stop.
            assert!(states.len() >= 3, "{}: only {} writes were seen", host.name, states.len());
            for (call, state) in states.into_iter().step_by(muster_testkit::count(5, 1)) {
                state.restore(folder);
                let current = fs_err::read_to_string(folder.join("current")).unwrap_or_default();
                let when = format!("after {call} for {current}");

                let agent = host.node.agent();
                if let Some(resumed) = agent.applier.shared.current() {
                    resumed.finished().await;
                }
                let version = host.documents.iter().position(|document| *document == current);
                if version.is_some() {
                    host.apply(&agent, &current, &when).await;
                }
                if host.same.is_some() {
                    host.apply(&agent, EMPTY, &when).await;
                    host.leave(&agent, &when).await;
                } else {
                    if let Some(version) = version {
                        host.assert_has(&agent, version, &when).await;
                    }
                    host.remove(&agent, &when).await;
                }
                agent.end().await;
            }
        }
    }
}

/// Each state with the system call that has led to it.
fn states_after_writes(host: &Host<'_>) -> Vec<(String, Tree)> {
    let folder = host.node.folder.path();
    fs_err::write(folder.join("documents"), format!("{}\n{EMPTY}", host.documents.join("\n"))).unwrap();

    // With -D, the test is the child. Programs that it starts are not traced.
    let mut command = Command::new("strace");
    command.args([
        "-D",
        "-f",
        "-b",
        "execve",
        "-z",
        "-y",
        "-e",
        &format!("trace={CALLS}"),
        "-e",
        &format!("inject={CALLS}:signal=STOP"),
    ]);
    command.arg(std::env::current_exe().unwrap()).args(["--test-threads=1", "every_kind_continues_after_a_kill"]);
    let mut traced = command.env(VARIABLE, folder).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();

    let mut states = Vec::new();
    let mut call = String::new();
    for line in BufReader::new(traced.stderr.take().unwrap()).lines().map(Result::unwrap) {
        let (thread, line) = line.strip_prefix("[pid ").and_then(|rest| rest.split_once("] ")).unwrap_or(("", &line));
        // Each thread reports the stop.
        if line.starts_with("--- stopped by") && (thread.is_empty() || thread.trim() == traced.id().to_string()) {
            if is_lasting(&call) {
                // In rare cases, another thread is still ending a call.
                states.extend(Tree::try_read(folder).map(|state| (std::mem::take(&mut call), state)));
            }
            kill(Pid::from_raw(traced.id().cast_signed()), Signal::SIGCONT).unwrap();
        } else if line.starts_with("--- stopped by") {
            // A child that writes before it executes its program is stopped too. It may have ended since.
            if !Path::new(&format!("/proc/{}/task/{}", traced.id(), thread.trim())).exists() {
                kill(Pid::from_raw(thread.trim().parse().unwrap()), Signal::SIGCONT).ok();
            }
        } else if line.contains(") = ") {
            line.clone_into(&mut call);
        }
    }
    assert!(traced.wait().unwrap().success(), "{}: {call}", host.name);
    states
}

/// Leaves out failed calls, pipes, logs, and temporary files before they get their names.
fn is_lasting(call: &str) -> bool {
    let Some((file, _)) = call.strip_prefix("write(").and_then(|rest| rest.split_once('>')) else {
        return !call.is_empty() && !call.contains("/logs/") && !call.contains("/shell/");
    };
    let is_temporary = file.rsplit('/').next().is_some_and(|name| name.starts_with('.'));
    file.ends_with("/journal") || file.contains("/root/") && !is_temporary
}
