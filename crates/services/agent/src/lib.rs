//! The agent that runs on each node.

mod agent;
pub mod apply;
mod boot_service;
mod certificates;
mod checks;
mod config;
mod error;
pub mod exec;
mod identity;
mod membership;
mod migrations;
mod node;
mod parts;
pub mod relay;
mod resources;
mod routes;
mod serve;
mod services;
pub mod upgrade;
mod vpn;
mod worker;

#[cfg(test)]
mod tests;

pub use agent::Agent;
pub use config::{AgentConfig, AgentLimits, CurrentLimits, NodeLimits, Ready};
pub use error::AgentError;
pub use migrations::MigrationError;
pub use resources::memory_kills::MemoryKills;
pub use resources::port_filter;
pub use services::run_watchdog;
