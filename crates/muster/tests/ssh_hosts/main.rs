//! Clusters of machines that exist: hosts with a real sshd, and the whole program as client and agent.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod access;
mod addresses;
mod baseline;
mod certificates;
mod cluster;
mod commands;
mod contract;
#[path = "../contract_agent/mod.rs"]
mod contract_agent;
mod data_backups;
mod failing_machines;
mod faults;
mod firewall;
mod first_contact;
mod guide;
mod kept_defaults;
mod kills;
mod lab;
mod machines;
mod operation;
mod recovery;
mod refusals;
mod removal;
mod slurm;
mod spares;
mod steps;
mod stock_linux;
mod systems;
mod team;
mod transfer;
mod upgrade;
mod used;
mod used_hosts;
mod vm;

use std::path::PathBuf;

/// The program as it is sent to hosts: a debug build has most of its bytes for debuggers.
fn program() -> PathBuf {
    muster_testkit::stripped(muster_testkit::program!(), env!("CARGO_TARGET_TMPDIR"))
}
