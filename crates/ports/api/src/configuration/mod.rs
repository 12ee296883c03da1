//! The requests about the next configuration of a node.

pub mod port_filter;
pub(crate) mod preview;
pub(crate) mod trial;
