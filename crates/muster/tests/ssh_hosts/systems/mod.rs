//! Hosts with the traits of Ubuntu, Rocky Linux and hardened systems.

mod guides;
mod logins;
mod spare_hosts;
mod ubuntu;

use muster_testkit::{Imitation, Output, SshHosts};

use crate::lab::Lab;

const SLURM: &str = "bindfs,mariadb-server,munge,nfs-common,slurm-client,slurmctld,slurmd,slurmdbd,sshfs";
const TERMINAL: &str = include_str!("../terminal.py");

fn imitation(system: Imitation, count: u8, packages: &[&str]) -> Lab {
    with_config(Lab::on(SshHosts::imitating(system, count, packages, &crate::program())))
}

/// Commands without a cluster file also find the hosts.
fn with_config(mut lab: Lab) -> Lab {
    lab.sandbox = lab.sandbox.with_variable("MUSTER_SSH_CONFIG", lab.hosts.config().display().to_string());
    lab
}

/// Runs a command in a terminal, and types this password.
fn typed(lab: &Lab, password: &str, line: &str) -> Output {
    let start = ["python3", "-c", TERMINAL, password, lab.sandbox.program().to_str().unwrap()];
    lab.run(&start.into_iter().chain(line.split(' ')).collect::<Vec<_>>())
}
