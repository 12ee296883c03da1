//! Records what steps change on a node, and undoes only that: when it leaves the document, or a host its cluster.

mod absent;
mod accounts;
pub(crate) mod change;
mod copied;
mod file_systems;
mod file_user;
pub(crate) mod files;
mod former_accounts;
pub(crate) mod fstab;
mod ids;
mod items;
pub(crate) mod ledger;
mod mount_points;
mod mounts;
mod originals;
mod records;
mod restore;
mod system;
pub(crate) mod takeover;
mod targets;
mod units;

pub(in crate::apply) use absent::is_present;
pub(in crate::apply) use change::Account;
pub(in crate::apply) use change::digest;
pub(in crate::apply) use copied::SharedFolders;
pub(super) use file_user::FileUser;
pub(super) use files::undo_folder;
pub(super) use files::{Edit, has_entries};
pub(super) use ids::reclaim_ids;
pub(in crate::apply) use items::{Assessment, Undoer};
pub(crate) use ledger::Ledger;
pub use restore::{Restored, SharedFiles};
pub(in crate::apply) use restore::{has_shared_files, restore};
pub(in crate::apply) use system::systemctl;

/// The name of the folder with copies of removed files.
pub(super) const COPIES: &str = "removed";
