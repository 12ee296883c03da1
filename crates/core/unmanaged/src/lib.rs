//! Finds what the cluster file does not explain: how a node differs from its group, and from its own earlier state.
//! Pure: agents read the machines, and pass in what they have found.

pub mod accounts;
mod compare;
mod content;
mod entry;
mod finding;
mod lines;
mod node;
mod own_names;
pub mod packages;
pub mod paths;
mod snapshot;

#[cfg(test)]
mod tests;

pub use compare::compare_group;
pub use content::{FoundContent, FoundPath, Recorder};
pub use entry::{ChosenPath, ENTRY_ROUTE, PathEntry, PathType, TEXT_BYTES_MAX, path_entries};
pub use finding::{Finding, Variant};
pub use lines::{Line, lines};
pub use node::{Baseline, Declaration, Extent, NodeState, STATE_ROUTE};
pub use own_names::OwnNames;
pub use snapshot::{Aspect, Entry, Gap, Kind, Snapshot, Subjects, Value, digest};
