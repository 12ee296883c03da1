//! Finds and opens the place of the state: a folder or a database, with the locks and processes that belong to it.

pub mod backend;
pub mod backup_file;
pub mod controller_dir;
pub(crate) mod files;
pub mod holder;
pub mod migrations;
pub mod reaper;
