//! The requests about the next configuration of a node.

pub(crate) mod change_rules;
pub mod package_route;
pub mod port_filter;
pub(crate) mod preview;
pub(crate) mod revocation;
pub(crate) mod trial;
