//! The provider `docker` with real engines and the real program in their containers: the provider contract with Docker and with
//! Podman, clusters from `up` to `down`, and what is particular to containers.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod clusters;
mod contract;
#[path = "../contract_agent/mod.rs"]
mod contract_agent;
mod guide;
mod kills;
mod machines;
mod registry;
mod remote;
mod support;
