//! The state as a whole: where it is, backups, and clusters of which only a part is known.

pub mod backend;
pub mod backlog;
pub mod backup;
pub mod backup_log;
pub mod controllers;
pub(crate) mod copied_content;
pub(crate) mod files;
pub(crate) mod holder;
pub mod home;
pub mod lock_wait;
pub mod lost_keys;
pub mod orphans;
pub mod outdated;
pub mod relocation;
pub(crate) mod removed;
pub mod restore;
pub mod rollback;
pub mod template_outputs;
pub(crate) mod unrecovered;
pub mod versions;
