//! Defines how much of a cluster file a run applies.

/// How much of the file a run applies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Extent {
    /// Nodes, and what they need to run. For `start`, and for runs that nobody confirms.
    #[default]
    Nodes,
    /// Also the edits of other resources, unless they shorten or drop the expiry. For `scale`.
    Edits,
    /// For `up`.
    Everything,
}
