//! The use of a node's processors, memory, network and disk, as its agent reports it.

use serde::{Deserialize, Serialize};

use crate::AgentRoute;

pub const LOAD: AgentRoute<(), LoadReply> = AgentRoute::get("its load", "/load");
/// The same, by which the node learns that a controller runs its cluster.
pub const LOAD_FOR_CONTROLLER: AgentRoute<(), LoadReply> = AgentRoute::get("its load", "/load?controller");

/// Times and traffic are totals, which start again when the node boots.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadReply {
    pub cpus: u32,
    /// Processor time in use, summed over all processors.
    pub cpu_ms: u64,
    pub memory_bytes: u64,
    /// Without caches.
    pub memory_used_bytes: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// Of the root file system.
    pub disk_used_bytes: u64,
    pub disk_free_bytes: u64,
    /// The time since a controller has last asked.
    #[serde(default)]
    pub controller_age_ms: Option<u64>,
}
