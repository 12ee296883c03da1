//! The requests by which a node gets the new keys of its cluster.

use muster_types::Redacted;
use serde::{Deserialize, Serialize};

use crate::AgentRoute;

/// The certificates of the CAs that the node trusts, PEM.
pub const TRUSTED: AgentRoute<(), String> = AgentRoute::get("the trusted CAs", "/trust");
/// Refused if the node's own certificate or that of the caller would no longer be trusted.
pub const TRUST: AgentRoute<TrustOrder, ()> = AgentRoute::post("the change of the trusted CAs", "/trust");
/// Changes only this node, so that the key does not travel under the old one.
pub const GOSSIP_KEY: AgentRoute<GossipKeyOrder, ()> = AgentRoute::post("the key of the gossip", "/keyring");

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TrustOrder {
    /// PEM.
    pub authorities: String,
    /// Whether the open connections of other CAs' operators are closed, with their commands.
    pub closes_connections: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GossipKeyOrder {
    /// In base64.
    pub key: Redacted<String>,
    pub usage: GossipKeyUse,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GossipKeyUse {
    Decrypt,
    Encrypt,
    /// All other keys are removed.
    Only,
}
