//! Operations on the gossip of a cluster.

pub mod events;
pub mod keys;
pub mod queries;
pub mod round_trips;
pub mod tags;
