//! Reads and writes the records of the state that need no open cluster, and backs up or moves the state as a whole.

pub mod audit;
pub(crate) mod author;
pub mod backlog;
pub mod backup;
pub mod backup_log;
pub mod controllers;
pub mod health_record;
pub mod home;
pub(crate) mod key_holders;
pub mod lease;
pub mod operators;
pub mod outdated;
pub mod relocation;
pub(crate) mod removed;
pub mod rollback;
pub mod template_outputs;
pub(crate) mod unrecovered;
