//! What an agent reports about its machine in its status: faults, mounts and lasting data.

pub mod data;
pub(crate) mod load;
pub(crate) mod mounts;

use muster_types::Timestamp;
use serde::{Deserialize, Serialize};

/// The key in `StatusReply::parts` of a [`MachineHealth`].
pub const MACHINE_PART: &str = "machine";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineHealth {
    /// The time of the node's clock.
    pub now: Timestamp,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<MachineFault>,
}

/// With `is_own`, a fault concerns the configuration or the data of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum MachineFault {
    FileSystem(FileSystemFault),
    /// `result` is systemd's word, such as `exit-code`.
    Unit {
        name: String,
        result: String,
        is_own: bool,
    },
    /// A software RAID. `state` continues a sentence about it.
    Raid {
        device: String,
        state: String,
    },
    /// `label` has the model and the serial number.
    Smart {
        device: String,
        label: String,
        findings: Vec<String>,
    },
    UnsynchronisedClock,
    /// Records that the agent could not rebuild. They are reported until their `folders` are deleted.
    DamagedRecords {
        names: Vec<String>,
        folders: Vec<String>,
        /// Access may remain that only they have listed, so no run succeeds.
        may_hide_access: bool,
    },
    /// The agent could not look at `subject`, such as `units`.
    Unobserved {
        subject: String,
        reason: String,
    },
    /// A kind of a later version.
    #[serde(other)]
    Other,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileSystemFault {
    pub path: String,
    /// Its device, or its server.
    pub source: String,
    pub is_own: bool,
    /// The places of the cluster's data that are on it.
    pub places: Vec<String>,
    pub problem: FileSystemProblem,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum FileSystemProblem {
    /// At 100, nothing can be written.
    Space {
        used_percent: u64,
    },
    Inodes {
        used_percent: u64,
    },
    /// It was mounted so, although it should be writable.
    ReadOnly,
    /// The kernel has ended writes or all access after an error.
    Aborted,
    /// It is in fstab, and not mounted. `is_declared`: the node's document has it.
    Missing {
        is_declared: bool,
    },
    /// It has not answered yet.
    Slow,
    Hung,
    Inaccessible {
        reason: String,
    },
    /// A kind of a later version.
    #[serde(other)]
    Other,
}
