//! Runs commands and jobs on Slurm clusters, for the tests of all providers.

use std::time::Instant;

use muster_testkit::{Output, PATIENCE, Running, Sandbox, figure, wait_for};
use nix::sys::signal::Signal;

pub(crate) fn as_root(sandbox: &Sandbox, node: &str, script: &str) -> Output {
    sandbox.muster(&["exec", node, "--", "sh", "-ec", script])
}

/// Waits until a script on the head prints this.
pub(crate) fn wait_until_printed(sandbox: &Sandbox, script: &str, expected: &str) {
    wait_for(&format!("`{expected}` from `{script}`"), PATIENCE, || {
        (as_root(sandbox, "head-1", script).stdout.trim() == expected).then_some(())
    });
}

pub(crate) fn serve(sandbox: &Sandbox) -> Running {
    let mut running = sandbox.start(&["serve", "--jsonl", "--listen", "127.0.0.1:0"]);
    assert!(running.wait_line(PATIENCE, |_| true).is_some(), "{}", running.stderr());
    running
}

pub(crate) fn end(controller: Running, signal: Signal) {
    controller.signal(signal);
    controller.wait();
}

/// The phases of the nodes in the group `compute`.
pub(crate) fn compute_phases(sandbox: &Sandbox) -> Vec<String> {
    let status = sandbox.muster(&["status", "--json"]).json();
    let nodes = status["nodes"].as_array().unwrap().iter();
    let nodes = nodes.filter(|node| node["name"].as_str().unwrap().starts_with("compute-"));
    nodes.map(|node| node["phase"].as_str().unwrap().to_owned()).collect()
}

/// For a cluster whose group `compute` scales with Slurm from no nodes. The controller is killed while it creates nodes.
pub(crate) fn twenty_jobs_complete_and_leave_no_node(sandbox: &Sandbox) {
    assert_eq!(compute_phases(sandbox), [""; 0]);
    let controller = serve(sandbox);
    as_root(sandbox, "head-1", "cd /; sbatch --array=1-20 --output=/dev/null --wrap 'srun hostname'").success();
    wait_for("the first node", PATIENCE, || (!compute_phases(sandbox).is_empty()).then_some(()));
    end(controller, Signal::SIGKILL);
    let controller = serve(sandbox);
    wait_until_printed(sandbox, "sacct -aXnP -o state | uniq -c | xargs", "20 COMPLETED");
    wait_for("the nodes to leave", PATIENCE, || compute_phases(sandbox).is_empty().then_some(()));
    wait_until_printed(sandbox, "sinfo -hN -o %T | sort -u", "idle~");
    let begun = Instant::now();
    assert_eq!(as_root(sandbox, "head-1", "cd /; srun -N 2 echo ran").success().stdout, "ran\nran\n");
    figure("job_on_new_nodes_ms", begun.elapsed().as_millis());
    wait_for("the nodes to leave again", PATIENCE, || compute_phases(sandbox).is_empty().then_some(()));
    end(controller, Signal::SIGTERM);
}
