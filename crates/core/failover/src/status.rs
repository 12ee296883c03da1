//! Defines the requests of operators to agents, and their answers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use crate::Table;

/// The version of the messages between nodes. Agents that state none have 0, and ignore the fields that 1 has added.
pub const PROTOCOL: u32 = 1;

/// Takes a `Publication`, returns a `NodeStatus`.
pub const CATALOG_PATH: &str = "/v1/services/catalog";
/// Takes a `Query`, returns a `NodeStatus`.
pub const STATUS_PATH: &str = "/v1/services/status";
/// Takes the name of a service, returns the end of its log.
pub const LOG_PATH: &str = "/services/log";

/// Begins the lines that watchdogs write to the log of a service. The fencing token follows.
pub const LOG_MARK: &str = "--- muster ";
/// Begins the text of an `Incident` for as long as the node fails to stop the service.
pub const LEFT_ACTIVE: &str = "left active";

/// Not `Debug`, because of the secrets.
#[derive(Serialize, Deserialize)]
pub struct Publication {
    /// The signed catalog.
    pub catalog: String,
    /// The values of the secrets that this node needs; `None` keeps those that it has.
    pub secrets: Option<BTreeMap<String, String>>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Query {
    /// Asks for the node's catalog, if its serial is higher.
    pub catalog_after: Option<u64>,
    /// Asks the leader which nodes could run this service.
    pub explain: Option<String>,
    /// Asks the node to look for another machine with this address.
    pub probe: Option<Ipv4Addr>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeStatus {
    pub protocol: u32,
    pub disk: u64,
    /// Of its catalog; zero if there is none.
    pub serial: u64,
    pub catalog: Option<String>,
    /// Why the node cannot take part.
    pub problem: Option<String>,
    pub is_leader: bool,
    /// The length of the leases that the node asks for.
    pub lease_ms: u64,
    pub table: Table,
    pub instances: BTreeMap<String, InstanceStatus>,
    /// The last failure of each service on this node, in its current revision.
    pub failures: BTreeMap<String, String>,
    /// For each node, why it cannot run the service of `Query::explain`; `None` if it can.
    pub obstacles: BTreeMap<String, Option<String>>,
    /// It gets no replies from a majority of the voters.
    pub is_isolated: bool,
    /// It is a voter that has restarted, and cannot help to move services yet.
    pub is_recovering: bool,
    /// The node on which each service may still be active, by the leases that this voter has granted.
    pub promised: BTreeMap<String, String>,
    /// Why this voter does not grant the first lease of a service yet.
    pub waits: BTreeMap<String, Wait>,
    /// Services that may run on this node without a lease: it has not looked for them yet, or is stopping them.
    pub unconfirmed: BTreeSet<String>,
    /// The last incident of each service on this node, by its name in the file.
    pub incidents: BTreeMap<String, Incident>,
    /// Why the load balancer on this node does not follow a service, by its name in the file.
    pub balancer_problems: BTreeMap<String, String>,
    /// The secrets that have changed since each running service or copy was started.
    pub outdated_secrets: BTreeMap<String, Vec<String>>,
    /// The hardware address of the machine that has the address of `Query::probe`.
    pub address_owner: Option<String>,
}

/// Nodes on which a service may still be active.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wait {
    pub nodes: Vec<String>,
    /// Whether they should be powered off.
    pub needs_fencing: bool,
}

/// A service was killed, could not be stopped, or was found running without a lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    /// Milliseconds since 1970, by the node's clock.
    pub at: u64,
    pub age_ms: u64,
    pub text: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct InstanceStatus {
    pub state: State,
    /// The token of the last start.
    pub fence: u64,
    pub revision: u64,
    /// Failures in a row.
    pub failures: u32,
    /// How long the voters wait for its stop after the end of its lease.
    #[serde(default)]
    pub cleanup_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// Waits for a majority of the voters.
    Claiming,
    /// Has the lease, and waits for its start.
    Waiting,
    Starting,
    Running,
    Stopping,
    /// Has lost the lease.
    Killing,
}

impl Incident {
    /// Whether the service could not be stopped. Agents of all versions store that as a mark before the reason.
    pub fn has_left_it_active(&self) -> bool {
        self.text.starts_with(LEFT_ACTIVE)
    }
}
