//! What a node reports about its tunnel, and the routes of the agent for it.

use std::net::{Ipv4Addr, SocketAddr};

use muster_api::{AgentRoute, StatusReply};
use muster_types::InterfaceAddress;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Config, PublicKey};

/// The name of the `Report` among the parts of a node's status. Nodes without a tunnel have none.
pub const PART: &str = "vpn";

/// Creates the node's key unless it has one. Also returns the addresses of the node.
pub const KEY: AgentRoute<(), (PublicKey, Vec<InterfaceAddress>)> = AgentRoute::post("its key", "/vpn/key");
/// Answers when the tunnel has these settings, or newer ones.
pub const CONFIGURE: AgentRoute<Config, Status> = AgentRoute::post("its tunnel", "/vpn/config");
/// The node returns to the address at its site, while its tunnel still runs.
pub const LEAVE: AgentRoute<(), ()> = AgentRoute::post("its return to its site", "/vpn/leave");
pub const REMOVE: AgentRoute<(), ()> = AgentRoute::post("the removal of its tunnel", "/vpn/remove");
pub const REPORT: AgentRoute<(), Report> = AgentRoute::get("its tunnel", "/vpn");
/// The SHA-256 of the program that a hub offers to invited machines.
pub const PROGRAM_HASH: AgentRoute<(), String> = AgentRoute::get("its program", "/vpn/program");

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub tunnel: Option<Status>,
    /// Why the tunnel does not run.
    pub problem: Option<String>,
    /// Of the host key of sshd, as `ssh-keygen -l` prints it.
    pub ssh_fingerprint: Option<String>,
    /// The keys of the people in its settings, also while the tunnel does not run; `None` without settings.
    pub people: Option<Vec<PublicKey>>,
}

/// A tunnel that runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// Of the program.
    pub version: String,
    pub driver: Driver,
    pub key: PublicKey,
    pub address: Ipv4Addr,
    pub serial: u64,
    /// `Config::digest`.
    pub digest: String,
    /// The hub that carries its traffic.
    pub hub: Option<Ipv4Addr>,
    pub peers: Vec<PeerStatus>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Driver {
    Kernel,
    Userspace,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    pub address: Ipv4Addr,
    /// Whether probes pass in both directions without a hub in between. People send none.
    pub is_connected: bool,
    /// Where its last packet came from, or where it is tried.
    pub endpoint: Option<SocketAddr>,
    pub handshake_age_ms: Option<u64>,
    /// The addresses from which its packets come in turn, if two machines have its key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rivals: Vec<SocketAddr>,
}

impl Report {
    pub fn of(status: &StatusReply) -> Option<Self> {
        Self::deserialize(status.parts.get(PART)?).ok()
    }
}

impl Status {
    pub fn peer(&self, address: Ipv4Addr) -> Option<&PeerStatus> {
        self.peers.iter().find(|peer| peer.address == address)
    }

    pub fn is_connected_to(&self, address: Ipv4Addr) -> bool {
        self.peer(address).is_some_and(|peer| peer.is_connected)
    }
}
