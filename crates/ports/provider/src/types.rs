//! Machines and their properties, as providers report them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use muster_doc::Tree;
use muster_types::{ByteSize, ClientToken, MachineId, NodeName, Redacted, Timestamp};
use serde::{Deserialize, Serialize};

use crate::ImageContent;

/// Labels of a machine; the ownership tag is one of them.
pub type Tags = BTreeMap<String, String>;

/// Added by `Provider::list`, for display. It is not among the addresses, because it may change with each start.
pub const PUBLIC_ADDRESS_TAG: &str = "muster.public-address";

/// The size of a machine. `name` is an instance type of the provider, such as `m5.large`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Size {
    pub name: Option<String>,
    pub memory: Option<ByteSize>,
    pub cpus: Option<f64>,
}

#[derive(Debug, Clone)]
pub struct MachineRequest {
    /// The host name, which is also shown in the provider's lists.
    pub name: NodeName,
    pub token: ClientToken,
    pub tags: Tags,
    /// `None` for the provider's default.
    pub image: Option<String>,
    pub size: Size,
    /// What the machine needs from the start. A provider that builds images starts it from an image with exactly this; with
    /// others, the machine's configuration installs it.
    pub content: ImageContent,
    /// Folders shared between all machines of the scope that request them.
    pub shared_folders: BTreeSet<PathBuf>,
    /// Folders of the host that it can access, if the provider supports that (`MachineKind::mounts_folders`).
    pub host_folders: Vec<HostFolder>,
    /// The group's settings for this provider, already checked.
    pub settings: Option<Tree>,
    /// What the machine's agent starts with (`muster_api::Bootstrap` as JSON). Contains no secret.
    pub user_data: Redacted<String>,
}

/// A folder of the host that is mounted into a machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostFolder {
    pub source: PathBuf,
    /// The mount point in the machine; created if it does not exist.
    pub target: PathBuf,
    pub writable: bool,
}

/// A port on the host's loopback interface that is forwarded to machines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publication {
    pub port: u16,
    /// The port on the machines.
    pub target: u16,
    /// Whether all users of the host may use it, not only the owner and root.
    #[serde(default)]
    pub anyone: bool,
    /// Connections are distributed over the machines with all of these tags.
    pub tags: Tags,
}

/// Machines of one kind that are about to be created or started.
#[derive(Debug, Clone, PartialEq)]
pub struct MachineBatch {
    pub count: usize,
    /// The same as in `MachineRequest`, like the fields below.
    pub image: Option<String>,
    pub size: Size,
    pub packages: BTreeSet<String>,
    pub shared_folders: BTreeSet<PathBuf>,
    pub settings: Option<Tree>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MachineState {
    Creating,
    Running,
    Paused,
    Stopped,
    /// It cannot run again without intervention; `detail` gives the reason.
    Failed,
    Removing,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Machine {
    pub id: MachineId,
    pub name: NodeName,
    pub token: ClientToken,
    pub tags: Tags,
    pub state: MachineState,
    /// The first address is the one for peers and owners.
    pub addresses: Vec<IpAddr>,
    pub created_at: Timestamp,
    /// The reason for its state, if the provider knows it. For a running machine: a problem that it has nevertheless.
    pub detail: Option<String>,
    /// The parts of `detail`, if the provider knows a remedy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diagnosis: Option<Box<Diagnosis>>,
    /// Its resources, if [`Resize`](crate::Resize) can change them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<Size>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Diagnosis {
    pub cause: String,
    pub remedy: String,
}

/// A network whose machines can reach only each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrivateNetwork {
    /// Providers that name the same network share it.
    pub id: String,
    /// What it is, for messages: `a private network on this machine`.
    pub description: String,
}

/// What is known about a provider's machines before it is opened. The default: separate machines somewhere else.
#[derive(Debug, Clone, Copy, Default)]
pub struct MachineKind {
    /// They run on this host, so its ports can be forwarded to them.
    pub is_local: bool,
    /// They can mount folders of this host.
    pub mounts_folders: bool,
    /// They share the kernel of their host, and so can use neither LVM nor NFS.
    pub shares_kernel: bool,
}

/// The limits and timing of a provider, and how its machines are connected.
#[derive(Debug, Clone)]
pub struct Properties {
    /// The number of concurrent operations on machines that the provider can handle.
    pub concurrency_max: usize,
    /// The number of concurrent removals, if that is higher.
    pub removals_max: Option<usize>,
    /// How long after `create` a machine may be missing from lists, whoever created it. To be certain that a machine does
    /// not exist, callers must keep checking for this long.
    pub visible_within: Duration,
    /// The longest time from an accepted request to a running machine.
    pub boot_timeout: Duration,
    /// Machines boot without using this host. Then any number may boot at once, and only requests are limited.
    pub boots_remotely: bool,
    pub repair_max: Repair,
    /// Healing leaves a running machine alone for at least this long, since it may be in its self-test.
    pub restart_time: Duration,
    /// Machines can share folders (`MachineRequest::shared_folders`); otherwise such requests are rejected.
    pub shared_folders: bool,
    /// Set if machines of other providers can neither be reached from it nor reach it: a cluster with nodes on both sides is
    /// refused before anything is created. `None`: they can be connected, or it is not known.
    pub private_network: Option<PrivateNetwork>,
}

impl Properties {
    /// Machines that are listed at once, boot within 15 minutes, and may be replaced.
    pub fn new(concurrency_max: usize) -> Self {
        Self {
            concurrency_max,
            removals_max: None,
            visible_within: Duration::ZERO,
            boot_timeout: Duration::from_mins(15),
            boots_remotely: false,
            repair_max: Repair::Replace,
            restart_time: Duration::ZERO,
            shared_folders: false,
            private_network: None,
        }
    }
}

/// What healing may do to a machine whose agent does not answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repair {
    /// Start the machine or its agent.
    Start,
    Reboot,
    Replace,
}
