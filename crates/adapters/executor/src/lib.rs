//! Runs tasks on this machine: as processes, as batches of many short ones, or in containers.
//!
//! A `Slot` runs one task after the other on the thread that calls it. This is the cheapest way to start many short programs:
//! no data moves between threads, and a child dies with its slot's thread. A `StopSignal` stops a run from another thread.

mod container;
mod kept_folders;
mod output;
mod process;
mod process_group;
mod run_folder;
mod shortage;
mod slot;
mod staging;
mod stop_signal;
mod task_range;

#[cfg(test)]
mod tests;

pub use container::sweep;
pub use kept_folders::remove_old_folders;
pub use muster_containers::{Engine, Settings};
pub use output::Sink;
pub use slot::{Assignment, Shared, Slot};
pub use staging::{DATA_VARIABLE, StagedFile, Staging};
pub use stop_signal::{Halt, StopSignal};
