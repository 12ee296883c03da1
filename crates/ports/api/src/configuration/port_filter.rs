//! The settings of the port filter of a node, which are a file of its configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

pub const FILE: &str = "/etc/muster/port-filter.json";

/// The ports of a node that admit only the cluster and the listed networks. Later versions must be able to read it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortFilter {
    /// Each port, for TCP and UDP, with the networks that it admits besides the nodes.
    pub ports: BTreeMap<u16, BTreeSet<Source>>,
    /// The addresses of the cluster's nodes.
    pub nodes: BTreeSet<IpAddr>,
}

/// A network whose machines are admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Source {
    /// Its host bits are zero.
    pub network: IpAddr,
    pub prefix: u8,
}

impl std::fmt::Display for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.network, self.prefix)
    }
}
