//! The state as a whole: its conversion from older formats, backups, and restoring them.

pub mod backup;
mod files;
pub(crate) mod holder;
pub mod migration;
pub mod restore;
pub(crate) mod unrecovered;
