//! Plans, creates, extends and removes whole clusters.

pub mod down;
pub mod extend;
pub mod plan;
pub mod up;
