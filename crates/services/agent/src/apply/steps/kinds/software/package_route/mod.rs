//! Lets apt, dnf and pip reach their servers through the machine that configures the node, while that machine offers connections.

pub(in crate::apply) mod offers;
pub(super) mod proxy;
pub(in crate::apply) mod routes;
pub(in crate::apply) mod survey;
