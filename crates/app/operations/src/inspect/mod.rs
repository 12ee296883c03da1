//! Observes clusters without changing them.

pub mod explain;
pub mod status;
pub mod unmanaged;
pub mod usage;
