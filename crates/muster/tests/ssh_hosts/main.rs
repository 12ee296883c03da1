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
mod lockouts;
mod machines;
mod offline;
mod operation;
mod ports;
mod recovery;
mod refusals;
mod removal;
mod slurm;
mod spares;
mod steps;
mod stock_linux;
mod systems;
mod takeover;
mod team;
mod transfer;
mod unmanaged;
mod upgrade;
mod used;
mod used_hosts;
mod vm;

use muster_testkit::program_for_hosts as program;
