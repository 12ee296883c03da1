//! Hosts with the traits of Ubuntu, Rocky Linux and hardened systems.

mod guides;
mod logins;
mod nfs;
mod rocky;
mod spare_hosts;
mod ubuntu;

use muster_testkit::{Imitation, Output, SshHosts};

use crate::lab::Lab;

pub(crate) const SLURM: &str = "bindfs,mariadb-server,munge,nfs-common,slurm-client,slurmctld,slurmd,slurmdbd,sshfs";
pub(crate) const SERVERS: &str = "apache2-utils,bindfs,caddy,curl,docker-registry,glusterfs-server,nfs-common,nfs-ganesha,nfs-ganesha-vfs,postgresql,sshfs";
/// Ganesha cannot export the overlay that is the root of these hosts.
pub(crate) const DISK_FOR_NFS: &str = "mkdir /data/nfs /srv/nfs && mount --bind /data/nfs /srv/nfs";
/// Lists the booleans that are on, after `imitate_selinux`.
const BOOLEANS: &str = "grep -rlx on /run/booleans | cut -d / -f 4";
const TERMINAL: &str = include_str!("../terminal.py");

pub(crate) fn imitation(system: Imitation, count: u8, packages: &[&str]) -> Lab {
    with_config(Lab::on(SshHosts::imitating(system, count, packages, &crate::program())))
}

/// Commands without a cluster file also find the hosts.
pub(crate) fn with_config(mut lab: Lab) -> Lab {
    lab.sandbox.set_variable("MUSTER_SSH_CONFIG", lab.hosts.config().display().to_string());
    lab
}

/// Runs a command in a terminal, and types this password.
fn typed(lab: &Lab, password: &str, line: &str) -> Output {
    let start = ["python3", "-c", TERMINAL, password, lab.sandbox.program().to_str().unwrap()];
    lab.run(&start.into_iter().chain(line.split(' ')).collect::<Vec<_>>())
}

/// Makes the scripts that read this copy of `built-in/host.sh` set booleans, for which the kernel of the tests has no policy.
fn imitate_selinux(lab: &Lab, host: &str, functions: &str) {
    lab.hosts.run(host, &format!("mkdir /run/booleans; echo has_selinux=true >>{functions}"));
    lab.replace_program(host, "getsebool", r#"echo "$1 --> $(cat /run/booleans/$1 || echo off)""#);
    lab.replace_program(host, "setsebool", "echo $3 >/run/booleans/$2");
    lab.replace_program(host, "semanage", "true");
}
