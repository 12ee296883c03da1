//! Numbers and stores the configurations that were applied to a cluster; see `docs/decisions/0110-versions.md`.

pub(crate) mod bundle;
pub(crate) mod conditions;
pub mod copy_list;
pub(crate) mod current;
pub mod differences;
pub(crate) mod history;
pub(crate) mod index;
pub(crate) mod listing;
mod masking;
pub mod retained;
pub(crate) mod undo;

pub use history::History;
pub use index::{Index, Version};
pub use undo::Undone;
