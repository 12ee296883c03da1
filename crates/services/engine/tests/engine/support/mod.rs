//! A world in memory for the engine: machines of the fake provider, agents on them, and a store in a file, all of which
//! outlive any one engine.

mod agents;
mod mortal;
mod world;

pub(crate) use agents::{Agents, Trouble, system};
pub(crate) use mortal::Mortality;
pub(crate) use muster_cloud_sim::desired_state::{TestDesiredState, TestGroup, Wants, name};
pub(crate) use world::{Process, World, dead_holder};
