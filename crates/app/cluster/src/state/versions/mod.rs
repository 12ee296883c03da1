//! Numbers and stores the configurations that were applied to a cluster; see `docs/decisions/0110-versions.md`.

pub(crate) mod conditions;
pub(crate) mod current;
pub mod differences;
mod former;
pub(crate) mod history;
mod index;
pub(crate) mod kept_defaults;
mod masking;
pub(crate) mod public_ports;
mod recording;
pub mod retained;
mod undo;

pub(crate) use former::FormerPlan;
pub use history::History;
pub use index::{Index, Version};
pub(crate) use recording::{VersionPlan, record_adopted, record_repair, require_current, undoes_others};
pub use undo::Undone;
