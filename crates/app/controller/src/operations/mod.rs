//! Operations as resources (`/api/v1/operations`). Each runs in a process of its own, which writes to the store.
//! `docs/decisions/0098-operations.md` gives the reasons.

mod launch;
mod openapi;
mod outcome;
mod reporter;
mod routes;
mod runner;
mod store;
pub(crate) mod takeover;

pub(crate) use launch::remove_unused_uploads;
pub use launch::{Examine, Job, Requirements};
pub(crate) use openapi::describe;
pub use outcome::Ended;
pub(crate) use routes::add;
pub use runner::Runner;
