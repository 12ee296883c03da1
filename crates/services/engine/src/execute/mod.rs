//! Carries out plans and operations on a whole cluster: the order of their nodes, their rounds, and their resources.

mod access;
pub(crate) mod adopt;
mod cluster_health;
mod down;
pub(crate) mod expiry;
mod kept;
mod last_round;
pub(crate) mod node_operations;
mod node_task;
mod orders;
pub(crate) mod ownership;
mod publication;
mod results;
mod reverted_ports;
mod rollback;
mod rollout;
mod up;
pub(crate) mod update;
mod upgrade;
