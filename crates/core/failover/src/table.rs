//! Defines the table on which voters agree: the node and the fencing token of each service.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Starts under one assignment; each gets the next token.
pub(crate) const STARTS_MAX: u64 = 1000;
const TOKENS_PER_EPOCH: u64 = 1_000_000_000_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    /// The epoch of the voters, and the index in their Raft log.
    pub version: (u64, u64),
    /// Of the catalog from which it was made.
    pub serial: u64,
    pub assigned: BTreeMap<String, Assignment>,
    /// Why each of the other services has no node.
    pub unassigned: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    pub node: String,
    /// Of the node's agent: after a restart it does not know which tokens it has used.
    pub incarnation: u64,
    /// The fencing token of the first start.
    pub token: u64,
    /// Whether the service has started and passed its check.
    pub ready: bool,
    /// Why it is on this node.
    pub reason: String,
}

/// The token of assignments that are new in a version of the table.
pub(crate) fn token_of((epoch, index): (u64, u64)) -> u64 {
    epoch * TOKENS_PER_EPOCH + index * STARTS_MAX
}
