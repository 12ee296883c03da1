//! What a cluster file says about physical machines.

pub(crate) mod cards;
pub(crate) mod definition;
pub(crate) mod installer;
pub(crate) mod settings;
