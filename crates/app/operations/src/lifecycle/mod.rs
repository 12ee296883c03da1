//! Plans, creates, extends, rolls back and removes whole clusters.

pub mod down;
pub mod extend;
pub mod history;
pub mod plan;
pub mod restores;
pub mod rollback;
pub mod up;
