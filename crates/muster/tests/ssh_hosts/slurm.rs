//! The Slurm example on hosts with systemd, which are added and removed while jobs run.

mod campus;
mod cleaning;
mod edits;
mod homes;
mod mail;
mod packages;
mod safety;
mod site;
mod takeover;
mod upgrade;
mod workflows;

use std::time::Instant;

use muster_testkit::{Qemu, Sandbox, figure, require_nodes, wait_for};

use crate::lab::{PATIENCE, TRACES, assert_says};
use crate::machines::Machines;

const EXAMPLE: &str = include_str!("../../../../examples/slurm.yaml");
/// With the packages of the recipe, because the hosts have no access to a mirror.
const GROUPS: &str = "
  front:
    image: debian-12
    cloud_init: { packages: [munge, slurm-client, iproute2, slurmctld, slurmdbd, mariadb-server] }
  box:
    provider: PROVIDER
    image: debian-12
    cloud_init: { packages: [munge, slurm-client, iproute2, slurmd] }
  rack:
    image: debian-12
    count: 2
    cloud_init: { packages: [munge, slurm-client, iproute2, slurmd] }
";

#[test]
#[ignore = "soak slurm"]
fn hosts_are_added_and_removed_while_jobs_run() {
    require_nodes();
    run_jobs(&Machines::new(&GROUPS.replace("PROVIDER", "local"), None));
}

/// It takes minutes, so only the soak runs it.
#[test]
#[ignore = "soak hosts"]
fn one_of_the_hosts_is_a_virtual_machine() {
    require_nodes();
    let qemu = Qemu::unpacked();
    let begun = Instant::now();
    run_jobs(&Machines::new(&GROUPS.replace("PROVIDER", "qemu"), Some(&qemu)));
    figure("slurm_with_virtual_machine_s", begun.elapsed().as_secs());
}

fn run_jobs(machines: &Machines) {
    let sandbox = Sandbox::new(crate::program());
    let up = |compute: &str| {
        let file = EXAMPLE
            .replace("vars:\n", "vars:\n  homes: local\n")
            .replace("slurm/head\n", "slurm/head\n    hosts: [front-1]\n");
        let file = file.replace("count: 2..10", &format!("hosts: [{compute}]"));
        sandbox.write("cluster.yaml", &format!("{file}ssh: {{ config: {} }}\n", machines.config.display()));
        sandbox.start(&["up", "--yes"])
    };
    let student = |script: &str| {
        sandbox.muster(&["exec", "head-1", "--user", "student", "--", "sh", "-c", script]).success().stdout
    };
    let until =
        |script: &str, expected: &str| wait_for(script, PATIENCE, || (student(script) == expected).then_some(()));
    let key = machines.run("box-1", "md5sum /etc/munge/munge.key; stat -c '%U %a' /etc/munge/munge.key");

    // The packages have enabled all daemons. The hosts run MariaDB and, apart from one of them, munge.
    machines.run("front-1", "systemctl start mariadb; systemctl disable --now slurmctld slurmdbd");
    machines.run("rack-1", "systemctl disable --now munge slurmd");
    machines.run("box-1", "systemctl stop slurmd");
    let states = |host: &str, units: &str| {
        machines.run(host, &format!("echo $(systemctl is-active {units}) $(systemctl is-enabled {units})"))
    };

    up("box-1, rack-1").wait_within(PATIENCE).success();
    assert_eq!(student("srun -N 2 hostname | sort"), "box-1\nrack-1\n");
    assert_eq!(states("rack-1", "slurmd"), "active enabled\n");
    for node in ["box-1", "rack-1"] {
        student(&format!("sbatch --no-requeue -J long -w {node} --wrap 'until [ -e /tmp/go ]; do sleep 0.2; done'"));
    }
    until("squeue -h -o %T", "RUNNING\nRUNNING\n");

    up("rack-2, box-1, rack-1").wait_within(PATIENCE).success();
    assert_eq!(student("srun -w rack-2 hostname"), "rack-2\n");

    let removal = up("rack-2, rack-1");
    until("sinfo -h -n box-1 -o %T", "draining\n");
    machines.run("box-1", "touch /tmp/go");
    assert_says(&removal.wait_within(PATIENCE).success(), &["remaining on box-1: users student tutor"]);
    assert_eq!(student("squeue -h -n long -o '%N %T'"), "rack-1 RUNNING\n");
    machines.run("rack-1", "touch /tmp/go");
    until("sacct -nXP -S now-1hour --name long -o state", "COMPLETED\nCOMPLETED\n");

    sandbox.muster(&["down", "--yes"]).success();
    assert_eq!(machines.run("box-1", "md5sum /etc/munge/munge.key; stat -c '%U %a' /etc/munge/munge.key"), key);
    assert_eq!(states("front-1", "slurmctld slurmdbd mariadb"), "inactive inactive active disabled disabled enabled\n");
    assert_eq!(states("rack-1", "slurmd munge"), "inactive inactive disabled disabled\n");
    assert_eq!(states("box-1", "slurmd munge"), "inactive active enabled enabled\n");
    for host in ["front-1", "box-1", "rack-1"] {
        assert_eq!(machines.run(host, TRACES), "", "{host}");
    }
}
