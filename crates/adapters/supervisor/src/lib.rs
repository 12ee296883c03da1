//! Runs the machines of a cluster on this machine, for the providers `local` and `qemu`: one supervisor process for each cluster,
//! called `shepherd` in `ps`, with one switch.
//!
//! A provider talks to the supervisor through a `Client`, and gives it a `Driver` for its kind of machine. If no supervisor runs,
//! the state on disk (`layout`) is valid, and every machine is stopped.

mod client;
pub mod console;
mod driver;
pub mod host;
pub mod hosts_files;
pub mod layout;
pub mod machine;
pub mod network;
mod process;
pub mod protocol;
pub mod record;
mod running;
pub mod settings;
#[cfg(test)]
mod stored_data;
mod supervisor;
mod upgrade;
mod wire;

pub use client::{Client, io_error};
pub use driver::{Driver, MachineType};
pub use process::{SupervisorOptions, run};
pub use supervisor::{NodeEnvironment, NodeSupervisor};
