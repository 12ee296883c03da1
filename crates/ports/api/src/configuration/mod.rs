//! The requests about the next configuration of a node.

pub(crate) mod preview;
pub(crate) mod trial;
