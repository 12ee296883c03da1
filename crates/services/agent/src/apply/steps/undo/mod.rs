//! Records what steps change on a node, and undoes only that: when it leaves the document, or a host its cluster.

mod absent;
mod accounts;
mod change;
mod file_systems;
mod file_user;
mod files;
pub(super) mod fstab;
mod ids;
mod import;
mod items;
mod ledger;
mod mounts;
mod restore;
mod system;
mod targets;

pub(in crate::apply) use absent::is_present;
pub(in crate::apply) use change::Account;
pub(in crate::apply) use change::digest;
pub(super) use file_user::FileUser;
pub(super) use files::{Edit, has_entries};
pub(super) use ids::reclaim_ids;
pub(in crate::apply) use import::import;
pub(super) use import::require_import;
pub(super) use items::record_unit;
pub(in crate::apply) use items::{Assessment, Undoer, record_earlier_steps};
pub(in crate::apply) use ledger::Ledger;
pub use restore::{Restored, SharedFiles};
pub(in crate::apply) use restore::{has_shared_files, restore};

/// The name of the folder with copies of removed files.
pub(super) const COPIES: &str = "removed";
