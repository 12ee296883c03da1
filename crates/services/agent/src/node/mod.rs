//! Holds what all parts of the agent share: the node with its certificate and folders, background tasks, and limits.

pub(crate) mod records;

use std::path::PathBuf;

use muster_stdx::Supervisor;
use muster_types::{ClusterName, NodeName};

use crate::AgentLimits;
use crate::identity::Identity;
use crate::resources::boot::Boot;
use crate::resources::facts::Facts;
use crate::resources::idle::Usage;
use crate::resources::memory_kills::MemoryKills;

pub(crate) struct Node {
    pub(crate) cluster: ClusterName,
    pub(crate) name: NodeName,
    /// Its address in the cluster; `None`: the one at which the owner reaches it.
    pub(crate) address: Option<std::net::IpAddr>,
    /// Takes the place of `address` while the node is in a VPN.
    pub(crate) tunnel_address: parking_lot::Mutex<Option<std::net::IpAddr>>,

    pub(crate) boot: Boot,
    /// Whether this boot was requested from within the machine.
    pub(crate) rebooted_from_inside: bool,
    pub(crate) facts: Facts,
    pub(crate) memory_kills: MemoryKills,
    /// Each part keeps its files in this folder, under names of its own.
    pub(crate) state_dir: PathBuf,
    pub(crate) upgrade: crate::upgrade::Upgrade,
    /// The root of the node's files: `/`, except in tests.
    pub(crate) root: PathBuf,
    pub(crate) identity: Identity,
    pub(crate) usage: Usage,
    /// Runs the background tasks of all parts; they end with the agent.
    pub(crate) supervisor: Supervisor,
    pub(crate) limits: AgentLimits,
}
