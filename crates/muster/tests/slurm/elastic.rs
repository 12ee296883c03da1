//! Nodes that the controller creates and removes for the jobs of Slurm.

use muster_testkit::{PATIENCE, Sandbox, wait_for};
use nix::sys::signal::Signal;

use crate::jobs::{self, as_root, compute_phases, wait_until_printed};
use crate::{COLD_TIMEOUT, new_sandbox, require_debian_nodes};

/// A running cluster with these further keys in the group `compute`.
fn cluster(keys: &str) -> Sandbox {
    require_debian_nodes();
    let sandbox = new_sandbox();
    let file = format!(
        "cluster: elastic
vars: {{ homes: local }}
groups:
  head: {{ recipe: slurm/head, image: debian-12 }}
  compute: {{ recipe: slurm/compute, image: debian-12, size: {{ cpus: 2, memory: 512M }}, scale: {{ by: slurm, idle: 3s }}, {keys} }}
"
    );
    sandbox.write("cluster.yaml", &file);
    sandbox.start(&["up", "--yes"]).wait_within(COLD_TIMEOUT).success();
    sandbox
}

#[test]
#[ignore = "soak slurm"]
fn nodes_come_for_jobs_and_leave_although_the_controller_is_killed() {
    jobs::twenty_jobs_complete_and_leave_no_node(&cluster("count: 0..3"));
}

/// Slurm holds a requeued job for two minutes.
#[test]
#[ignore = "soak slurm"]
fn research_jobs_are_requeued_after_a_failed_start_and_after_the_loss_of_their_machine() {
    let sandbox = cluster(r#"count: 0..2, cloud_init: { runcmd: ["test {{ node.index }} != 1"] }"#);
    let controller = jobs::serve(&sandbox);
    let job = "sbatch --output=/dev/null --wrap 'test $SLURM_RESTART_COUNT = 2 || sleep 1000'";
    as_root(&sandbox, "head-1", &format!("cd /; {job}")).success();
    wait_until_printed(&sandbox, "sinfo -hR -o '%N %E'", "compute-1 its start has failed");
    wait_until_printed(
        &sandbox,
        "slurm-power list | head -n 1; cut -c 1-2 /var/lib/slurm/pauses/*",
        "compute-1 held\n60",
    );
    as_root(&sandbox, "head-1", "scontrol update jobid=1 excnodelist=compute-1").success();
    wait_until_printed(&sandbox, "squeue -h -o '%T %N'", "RUNNING compute-2");
    let suspended = "scontrol suspend 1; slurm-power list | tail -n 1; scontrol resume 1";
    assert_eq!(as_root(&sandbox, "head-1", suspended).success().stdout, "compute-2 busy\n");
    jobs::end(controller, Signal::SIGTERM);
    sandbox.muster(&["node", "replace", "compute-2", "--no-drain", "--yes"]).success();
    let controller = jobs::serve(&sandbox);
    wait_until_printed(&sandbox, "sacct -aXnP -o state", "COMPLETED");
    wait_for("the nodes to leave", PATIENCE, || compute_phases(&sandbox).is_empty().then_some(()));
    jobs::end(controller, Signal::SIGTERM);
}

#[test]
#[ignore = "soak slurm"]
fn research_nodes_with_data_are_powered_off_and_on() {
    let sandbox = cluster("count: 0..1, keep: true");
    let controller = jobs::serve(&sandbox);
    for runs in ["1\n", "2\n"] {
        let job = "cd /; srun sh -c 'echo >> /srv/runs; wc -l < /srv/runs'";
        assert_eq!(as_root(&sandbox, "head-1", job).success().stdout, runs);
        wait_until_printed(&sandbox, "sinfo -h -o %T", "idle~");
        assert_eq!(compute_phases(&sandbox), ["stopped"]);
    }
    jobs::end(controller, Signal::SIGTERM);
}
