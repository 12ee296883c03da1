//! The connection to the agents of nodes.

pub(crate) mod link;
pub(crate) mod ping;
pub(crate) mod script;
pub(crate) mod transport;
pub(crate) mod trial;
