//! The settings of one node's tunnel, as the owner sends them. They contain no secret.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use muster_types::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::{PublicKey, Range};

pub const INTERFACE: &str = "muster0";
/// The UDP port inside the tunnels on which nodes test their paths.
pub const PROBE_PORT: u16 = 7381;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    /// A node ignores settings with a lower number than it has.
    pub serial: u64,
    pub interface: Interface,
    pub peers: Vec<Peer>,
    /// Only hubs have any.
    pub invitations: Vec<OpenInvitation>,
    /// When the hub drops these people by itself.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub expiries: BTreeMap<PublicKey, Timestamp>,
    /// The VPN is being removed, so these settings do not bring a node back into it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_ending: bool,
}

/// What cannot change without a restart of the tunnel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interface {
    pub range: Range,
    pub address: Ipv4Addr,
    pub port: u16,
    pub mtu: u16,
    pub is_hub: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    pub key: PublicKey,
    pub address: Ipv4Addr,
    pub role: Role,
}

/// What a peer is to this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Its endpoints are `HOST:PORT`, and are tried in turn.
    Hub { endpoints: Vec<String> },
    /// It may be at the same site.
    Neighbour { endpoint: SocketAddr },
    /// A node that connects to this hub.
    Node,
    /// Somebody with a profile for this hub.
    Person,
}

/// Lets the holder of a temporary key register the lasting key of a node, once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenInvitation {
    pub key: PublicKey,
    /// The address for the temporary key.
    pub address: Ipv4Addr,
    pub node_address: Ipv4Addr,
    pub expires_at: Timestamp,
}

impl Config {
    /// Equal for settings that differ only in their serial number.
    pub fn digest(&self) -> String {
        let mut content = json!([self.interface, self.peers, self.invitations]);
        if !self.expiries.is_empty() {
            content = json!([content, self.expiries]);
        }
        hex::encode(&Sha256::digest(content.to_string())[..16])
    }

    /// The keys of those who have a profile for this node.
    pub fn people(&self) -> Vec<PublicKey> {
        self.peers.iter().filter(|peer| peer.role == Role::Person).map(|peer| peer.key).collect()
    }

    /// Those of all hubs.
    pub fn endpoints(&self) -> impl Iterator<Item = &String> {
        self.peers.iter().flat_map(|peer| match &peer.role {
            Role::Hub { endpoints } => endpoints.as_slice(),
            _ => &[],
        })
    }
}

/// Adds the port to a name or an address that has none.
pub fn with_port(host: &str, port: u16) -> String {
    match host.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        Ok(address) => SocketAddr::new(IpAddr::V6(address), port).to_string(),
        Err(_) if host.contains(':') => host.to_owned(),
        Err(_) => format!("{host}:{port}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_added_only_where_it_is_missing() {
        let hosts = ["hub.example.org", "192.0.2.1:443", "2001:db8::1", "[2001:db8::1]", "[2001:db8::1]:443"];
        let expected =
            ["hub.example.org:7", "192.0.2.1:443", "[2001:db8::1]:7", "[2001:db8::1]:7", "[2001:db8::1]:443"];
        assert_eq!(hosts.map(|host| with_port(host, 7)), expected);
    }
}
