//! Records what steps change on an existing host, and undoes only that when the host leaves its cluster.

mod accounts;
mod change;
mod file_systems;
mod file_user;
mod files;
pub(super) mod fstab;
mod import;
mod ledger;
mod mounts;
mod restore;
mod system;

pub(super) use change::Account;
pub(in crate::apply) use change::digest;
pub(super) use file_user::FileUser;
pub(super) use files::{Edit, has_entries};
pub(in crate::apply) use import::import;
pub(super) use import::require_import;
pub(super) use ledger::Ledger;
pub(in crate::apply) use restore::restore;
pub use restore::{Restored, SharedFiles};
