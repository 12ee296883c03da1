//! Removes or stops the clusters whose `expires` or `idle` is over.

pub mod remove_expired;
mod stop;
