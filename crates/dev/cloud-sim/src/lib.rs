//! Runs the engine in simulated time, with processes that die at any point: the parts that its own tests use, and a crash test for
//! the providers of clouds.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod agents;
pub mod clock;
mod cloud_resources;
mod contract;
mod crashes;
pub mod desired_state;
pub mod dice;
pub mod life;
mod owner;
mod seeds;
pub mod store;

pub use cloud_resources::update_cloud_resources;
pub use contract::run_contract;
pub use crashes::{Cloud, run};
pub use owner::Owner;
pub use seeds::for_seeds;
