//! Converts the tables and files of earlier releases when the store is opened. `crate::migrations` then converts their content.

pub(crate) mod former_state;
pub mod preview;
pub(crate) mod reaper;
pub(crate) mod state_files;
pub mod tables;
