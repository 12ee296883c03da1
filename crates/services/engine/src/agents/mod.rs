//! The connection to the agents of nodes.

pub mod endings;
pub(crate) mod link;
pub(crate) mod ping;
pub(crate) mod script;
pub(crate) mod transport;
