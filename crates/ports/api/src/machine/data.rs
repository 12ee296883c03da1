//! Describes the lasting data of a node, and what its agent observes of it.

use std::collections::BTreeSet;

use muster_types::DataIdentity;
use serde::{Deserialize, Serialize};

use crate::agent::StatusReply;
use crate::route::AgentRoute;

/// The entry of `StatusReply::parts` with a `DataReport`.
pub const DATA_PART: &str = "data";

/// Mounts the recorded disks that are attached, and starts the units that have waited for them.
pub const RESUME_DATA: AgentRoute<(), DataReport> = AgentRoute::post("its data", "/data/resume");

/// An entry of `data` that is not disposable, rendered for one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LastingData {
    /// `RECIPE/NAME` or `group/NAME`.
    pub key: String,
    pub paths: BTreeSet<String>,
    /// The services of systemd that do not start without it.
    pub units: BTreeSet<String>,
    /// The same for services of the cluster; `None`: all.
    pub services: Option<BTreeSet<String>>,
    /// Whether it is also absent when only its folder has disappeared.
    pub needs_folder: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_backup: bool,
}

/// What a node may record as its data instead of the former.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Acceptance {
    /// A place with files.
    Moved,
    /// Also an empty one.
    Anything,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DataReport {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub declared: Vec<LastingData>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<DataProblem>,
    /// Only in a status with drift, and in the answer to `RESUME_DATA`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<DataIdentity>,
}

/// A path of data that is not known to be present.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataProblem {
    pub key: String,
    pub path: String,
    pub state: DataState,
    pub cause: String,
    pub remedy: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DataState {
    Present,
    /// The device that fstab names does not exist.
    Detached,
    Unmounted,
    /// Its file system is there, but not its folder.
    Deleted,
    /// Another file system is in its place.
    Different,
    /// Something is mounted, but its device cannot be read.
    Unreadable,
    #[serde(other)]
    Unknown,
}

impl StatusReply {
    /// `None` if its agent does not observe data.
    pub fn data(&self) -> Option<DataReport> {
        DataReport::deserialize(self.parts.get(DATA_PART)?).ok()
    }
}
