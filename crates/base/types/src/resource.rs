//! The kinds of lasting things that Muster manages. Plans and the health of a cluster use this one list.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The kind of a resource. The names are part of the JSON output; later versions may add some.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum ResourceKind {
    Node,
    /// An existing machine, apart from its node.
    Host,
    /// A network of the nodes, or an address in it.
    Network,
    /// A security group of a cloud, or one of its rules.
    Firewall,
    /// A port of the owner's machine that is forwarded to nodes.
    Port,
    Disk,
    Volume,
    /// Folders, databases or memberships that a recipe declares.
    Data,
    /// The nodes that decide where services run.
    Voters,
    Service,
    Certificate,
    /// A recurring task of the cluster file.
    Schedule,
    /// The processes that run queued tasks on the nodes of a group.
    Worker,
    /// The automatic removal of the cluster.
    Expiry,
    /// The cluster file as it was last applied, by which the controller repairs and scales.
    File,
    /// A file, unit, mount or setting that a configuration has put on nodes.
    Configuration,
    /// The backups of the state that a controller writes on a schedule.
    Backup,
    /// The program that runs on a node.
    Agent,
}

impl ResourceKind {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Host => "host",
            Self::Network => "network",
            Self::Firewall => "firewall",
            Self::Port => "port",
            Self::Disk => "disk",
            Self::Volume => "volume",
            Self::Data => "data",
            Self::Voters => "voters",
            Self::Service => "service",
            Self::Certificate => "certificate",
            Self::Schedule => "schedule",
            Self::Worker => "worker",
            Self::Expiry => "expiry",
            Self::File => "file",
            Self::Configuration => "configuration",
            Self::Backup => "backup",
            Self::Agent => "agent",
        }
    }
}

impl fmt::Display for ResourceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}
