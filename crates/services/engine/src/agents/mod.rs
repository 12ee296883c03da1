//! The connection to the agents of nodes.

pub mod endings;
pub(crate) mod link;
pub(crate) mod package_route;
pub(crate) mod ping;
mod recent;
pub(crate) mod script;
pub(crate) mod transport;
