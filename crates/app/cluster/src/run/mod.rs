//! Shared by commands that change a cluster: planning, confirmation, execution and results.

pub mod apply;
mod file_edits;
pub mod node_operations;
pub mod plan_file;
pub mod planning;
pub mod scale;
pub mod schedules;
pub mod services;
