//! The state as a whole: its conversion from older formats, backups, and clusters of which only a part is known.

pub mod backup;
mod files;
pub(crate) mod holder;
pub mod lost_keys;
pub mod migration;
pub mod orphans;
pub mod outdated;
pub(crate) mod removed;
pub mod restore;
pub(crate) mod unrecovered;
