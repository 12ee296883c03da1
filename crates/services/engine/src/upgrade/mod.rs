//! Upgrades the agents of older releases, with nothing but the bootstrap of `muster_api::upgrade`.

pub(crate) mod node;
pub(crate) mod operation;
pub(crate) mod plan;
