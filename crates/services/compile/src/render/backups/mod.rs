//! Renders how the data of a node is backed up, and adds the settings, the timer and the server to its configuration.

mod definitions;
mod part;
mod target;

pub use target::BackupTarget;
pub(crate) use target::StretchedPasswords;
