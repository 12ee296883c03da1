//! The request that ends access on a node without applying a document.

use muster_types::{Generation, Redacted};
use serde::{Deserialize, Serialize};

use crate::AgentRoute;

/// Never gives access.
pub const REVOKE: AgentRoute<RevokeRequest, Revoked> = AgentRoute::post("the revocation of access", "/config/revoke");

/// A status has this part from such a request until the next document: its `hash` if nothing is left to end, or else null.
pub const REVOKED_PART: &str = "revoked";

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RevokeRequest {
    pub generation: Generation,
    /// The access that this document does not give ends.
    pub document: Redacted<String>,
    pub hash: String,
    pub login: OwnerLogin,
}

/// How the owner reaches a machine without its agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OwnerLogin {
    /// Its provider needs no account.
    None,
    /// `key` is a line of `authorized_keys`.
    Account {
        name: String,
        key: Option<String>,
    },
    Unknown,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Revoked {
    /// Why some access has not ended, for people.
    pub problems: Vec<String>,
}
