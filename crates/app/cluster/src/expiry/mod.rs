//! Expiry of clusters: `expires` and `idle` in their files.

pub mod check;
pub mod process;
pub mod remove_expired;
mod stop;
pub mod text;
