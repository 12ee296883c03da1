//! Runs the engine in simulated time, with processes that die at any point: the parts that its own tests use, and a crash test for
//! the providers of clouds.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod agents;
pub mod clock;
mod crashes;
pub mod desired_state;
pub mod dice;
pub mod life;
pub mod store;

pub use crashes::{Cloud, run};
