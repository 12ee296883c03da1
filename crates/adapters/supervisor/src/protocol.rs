//! Messages between the provider and the supervisor: one JSON line in each direction over a Unix socket.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;

use muster_provider::{HostFolder, Machine, MachineRequest, Publication, Size, SnapshotAction, Tags};
use muster_types::upgrade::RELEASE;
use muster_types::{ByteSize, ClientToken, MachineId, NodeName, Redacted};
use serde::{Deserialize, Serialize};

/// Raise it with each change of a request, or of what a machine starts with, that the other side would misread.
const PROTOCOL: u32 = 1;

/// Each kind of machine belongs to one provider.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Sandbox,
    Vm,
}

/// The program that runs as PID 1 of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Init {
    /// Muster's own init, which runs only the agent.
    Agent,
    Systemd,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CreateRequest {
    pub name: NodeName,
    pub token: ClientToken,
    pub tags: Tags,
    pub size: Size,
    /// The layers of its root, top first; empty for the machine's own programs.
    pub lower: Vec<PathBuf>,
    pub init: Init,
    pub shared_folders: BTreeSet<PathBuf>,
    pub host_folders: Vec<HostFolder>,
    pub user_data: Redacted<String>,
    /// The hardware of a virtual machine, which only its driver reads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vm: Option<Box<serde_json::Value>>,
    /// Addresses that it must not get.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reserved: Vec<std::net::Ipv4Addr>,
}

impl From<&MachineRequest> for CreateRequest {
    /// What all kinds of machines have in common.
    fn from(request: &MachineRequest) -> Self {
        Self {
            name: request.name.clone(),
            token: request.token.clone(),
            tags: request.tags.clone(),
            size: request.size.clone(),
            lower: Vec::new(),
            init: Init::Agent,
            shared_folders: request.shared_folders.clone(),
            host_folders: request.host_folders.clone(),
            user_data: request.user_data.clone(),
            vm: None,
            reserved: Vec::new(),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verb {
    /// Answers once the machine runs or has failed.
    WaitRunning,
    Destroy,
    Start,
    Stop,
    Reboot,
    Pause,
    Resume,
    Kill,
    CutOff,
    Heal,
    Starve,
    Feed,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    List,
    Create(CreateRequest),
    Machine {
        verb: Verb,
        id: MachineId,
    },
    /// Kills the processes of machines that are about to be destroyed.
    PowerOff(Vec<MachineId>),
    /// Changes a machine's limits. These tags are added to its own.
    Resize {
        id: MachineId,
        size: Size,
        tags: Tags,
    },
    /// Answers once machines were added or removed, or changed state, since this number was returned.
    Changed {
        seen: u64,
    },
    /// Returns the ports of the machine that are currently forwarded to nodes.
    Published,
    /// Publishes exactly these ports. Listening sockets for the new ones are passed along, in this order.
    Publish(Vec<Publication>),
    /// Requests a socket that is created in the switch's network. It is passed along with the reply.
    Socket(Wanted),
    /// Shuts the supervisor down if it has no machines.
    Shutdown,
    /// The same request, about virtual machines instead of sandbox nodes.
    Vms(Box<Request>),
    Snapshot {
        id: MachineId,
        action: SnapshotAction,
        name: String,
    },
    /// Adds a disk to a virtual machine, or without a size removes it.
    Disk {
        id: MachineId,
        name: String,
        size: Option<ByteSize>,
    },
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Wanted {
    /// A TCP socket whose connection has been started.
    Tcp(SocketAddr),
    /// A raw ICMP socket.
    Icmp,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    Done,
    Machine(Machine),
    Machines(Vec<Machine>),
    Ports(Vec<u16>),
    NotFound,
    Changed(u64),
    /// There are still machines, so the supervisor keeps running.
    Busy,
    Failed {
        message: String,
        hint: String,
    },
}

/// Distinguishes a running supervisor from another process with the same pid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub pid: u32,
    pub(crate) start_ticks: u64,
    pub boot_id: String,
    /// Whether its switch routes between nodes.
    #[serde(default)]
    pub routes: bool,
    #[serde(flatten)]
    pub(crate) program: Program,
}

/// What a supervisor records about its own program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Program {
    #[serde(default)]
    pub(crate) release: String,
    protocol: Option<u32>,
    /// Stands for protocol 1 in records without a number.
    #[serde(default, skip_serializing)]
    disks: bool,
}

impl Program {
    pub(crate) fn this() -> Self {
        Self { release: RELEASE.to_owned(), protocol: Some(PROTOCOL), disks: false }
    }

    pub(crate) fn speaks_protocol(&self) -> bool {
        self.protocol.unwrap_or(self.disks.into()) == PROTOCOL
    }
}
