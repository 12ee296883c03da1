//! Records which data the machine of a node holds: that of its recipes, and volumes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeData {
    /// What belongs to recipes, by `RECIPE/NAME`. Anything else in their places is foreign data.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub claims: BTreeMap<String, DataClaim>,
    /// For claims whose places depend on variables: a hash of the places that were examined.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub places: BTreeMap<String, String>,
    /// By name. `None`: not known, because the machine was adopted, or its volumes were not recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volumes: Option<BTreeMap<String, VolumeIdentity>>,
    /// A copy of the agent's record, which outlives a reinstallation.
    #[serde(default, skip_serializing_if = "DataIdentity::is_empty")]
    pub identity: DataIdentity,
}

/// Where the lasting data of a node is, and which ids its files may belong to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DataIdentity {
    /// By the key of the data, and then by path.
    pub places: BTreeMap<String, BTreeMap<String, PlaceIdentity>>,
    /// The local users, by name.
    pub users: BTreeMap<String, FormerUser>,
    /// The ids of the local groups, by name.
    pub groups: BTreeMap<String, u32>,
}

/// The file system that holds one path of data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlaceIdentity {
    /// Its mount point, escaped as in fstab. Empty if the path is not observed.
    pub mount: String,
    /// Empty for the root, and for a file system without a device that the node can read.
    pub uuid: String,
    /// Whether the path has been a folder there.
    pub has_folder: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerUser {
    pub uid: u32,
    pub group: String,
    pub home: String,
    pub shell: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataClaim {
    pub kind: DataKind,
    pub stage: DataStage,
}

/// What the loss of a machine means for data on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DataKind {
    /// The node has the only copy.
    Unique,
    /// Each node of the group has a copy.
    Replicated,
    /// A new machine gets it again, like a cache or a membership.
    Disposable,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DataStage {
    /// The first configuration has not ended.
    Pending,
    /// The same, on the node that creates replicated data.
    Founding,
    Complete,
}

/// Identifies a volume regardless of the names of devices.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeIdentity {
    /// That of the volume group; `None` until the volume was observed.
    pub uuid: Option<String>,
    /// The UUIDs of its physical volumes.
    pub disks: BTreeSet<String>,
    /// The entries of `disks` in the cluster file that were added, and may name other devices by now.
    pub used_paths: BTreeSet<String>,
}

impl NodeData {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl DataIdentity {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Data keeps its identity when it gets another name.
    pub fn of_path(&self, path: &str) -> Option<&PlaceIdentity> {
        self.places.values().find_map(|paths| paths.get(path))
    }
}

impl PlaceIdentity {
    /// Whether nothing has been seen there that could go missing.
    pub fn is_unused(&self) -> bool {
        self.mount == "/" && !self.has_folder
    }

    pub fn has_own_mount(&self) -> bool {
        !matches!(self.mount.as_str(), "" | "/")
    }
}

impl DataKind {
    pub const ALL: [Self; 3] = [Self::Unique, Self::Replicated, Self::Disposable];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unique => "unique",
            Self::Replicated => "replicated",
            Self::Disposable => "disposable",
        }
    }
}
