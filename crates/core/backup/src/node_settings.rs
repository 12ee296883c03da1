//! Defines the file that tells a node what to back up, and where.

use std::collections::{BTreeMap, BTreeSet};

use muster_types::Redacted;
use serde::{Deserialize, Serialize};

use crate::{Keep, Schedule, short_digest};

pub const SETTINGS_FILE: &str = "/etc/muster/backup.json";
/// The values that the node's recipes have in place of their defaults, as JSON. Most nodes have none, and lack the file.
pub const KEPT_DEFAULTS_FILE: &str = "/etc/muster/kept-defaults.json";
/// The script that starts the node's program for backups.
pub const PROGRAM: &str = "/usr/local/sbin/muster-backup";
pub const UNIT_FOLDER: &str = "/etc/systemd/system/";
pub const SERVICE_UNIT: &str = "muster-backup.service";
pub const TIMER_UNIT: &str = "muster-backup.timer";
pub const SERVER_UNIT: &str = "muster-backup-server.service";
pub const STATE_FOLDER: &str = "/var/lib/muster-backup";
pub const CACHE_FOLDER: &str = "/var/cache/muster-backup";
/// Begins the names of the folders in the state folder that have the data from before a restore.
pub const FORMER_DATA: &str = "before-restore-";
/// In the state folder. While it has a file with the key of some data, the agent's guards keep its units from starting.
pub const INCOMPLETE: &str = "incomplete";
/// On the node that stores the backups of others.
pub const SERVER_PORT: u16 = 2052;
pub const SERVER_ACCOUNT: &str = "muster-backup";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSettings {
    pub node: String,
    /// The name or path of restic.
    pub program: String,
    pub schedule: Schedule,
    pub keep: Keep,
    /// Set if it has data.
    pub source: Option<Source>,
    /// Set if it stores the backups of others.
    pub server: Option<Server>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    pub repository: Repository,
    pub data: Vec<Definition>,
    /// Members with a higher rank wait longer for another one to back up replicated data.
    pub rank: u32,
    /// Digests of the SSH keys that the cluster file names. A restore brings back none that has left it since.
    pub ssh_keys: BTreeSet<String>,
}

/// The repository of one group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repository {
    pub group: String,
    /// Its URL, without credentials.
    pub place: String,
    pub password: Redacted<String>,
    pub access: Access,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", tag = "kind")]
pub enum Access {
    Folder {
        path: String,
    },
    Sftp {
        user: String,
        host: String,
        port: u16,
        path: String,
        key: Redacted<String>,
        public_key: String,
        /// `None`: the one that the owner has pinned.
        host_key: Option<String>,
    },
    S3 {
        /// As restic writes it, after `s3:`.
        url: String,
        region: Option<String>,
        access_key: Redacted<String>,
        secret_key: Redacted<String>,
    },
    /// It only accepts additions.
    Node {
        /// `None` until that node has joined.
        address: Option<String>,
        key: Redacted<String>,
        host_key: String,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Server {
    /// It has a folder for each repository.
    pub folder: String,
    pub host_key: Redacted<String>,
    pub repositories: Vec<Served>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Served {
    pub repository: Repository,
    /// That of the group's nodes.
    pub public_key: String,
}

/// How one entry of `data`, or a volume, is backed up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "the settings are independent of each other")]
pub struct Definition {
    /// `RECIPE/NAME`, `group/NAME` or `volume/NAME`.
    pub key: String,
    pub is_replicated: bool,
    /// The paths whose identity the agent records.
    pub observed: BTreeSet<String>,
    /// Whether each copied path must be a mount point.
    pub is_volume: bool,
    pub copy: BTreeSet<String>,
    pub exclude: Vec<String>,
    pub save: Option<String>,
    pub load: Option<String>,
    pub verify: Option<String>,
    pub identity: Option<String>,
    /// Those that stop while its paths are replaced.
    pub units: BTreeSet<String>,
    /// Whether its paths are restored while the software runs.
    pub is_live: bool,
    /// Whether owners are restored by their numbers instead of their names.
    pub keeps_numbers: bool,
    pub may_shrink: bool,
    /// By their full names.
    pub secrets: BTreeMap<String, Redacted<String>>,
}

/// Whether this path or name of a unit is one of those that make and store backups.
pub fn is_own_file_or_unit(name: &str) -> bool {
    let unit = name.strip_prefix(UNIT_FOLDER).unwrap_or(name);
    [SETTINGS_FILE, PROGRAM].contains(&name) || [SERVICE_UNIT, TIMER_UNIT, SERVER_UNIT].contains(&unit)
}

/// The name by which the agent's guard knows the backup of this data, as if it were a unit.
pub fn guard_name(key: &str) -> String {
    format!("backup/{key}")
}

impl NodeSettings {
    /// The repositories that it stores, and then its own.
    pub fn repositories(&self) -> impl Iterator<Item = &Repository> {
        let served = self.server.iter().flat_map(|server| &server.repositories).map(|served| &served.repository);
        served.chain(self.source.iter().map(|source| &source.repository))
    }
}

impl Repository {
    /// Changes when the repository has to be prepared again.
    pub fn digest(&self) -> String {
        let mut repository = self.clone();
        if let Access::Node { address, .. } = &mut repository.access {
            *address = None;
        }
        short_digest(&serde_json::json!(repository).to_string())
    }

    pub fn is_append_only(&self) -> bool {
        matches!(self.access, Access::Node { .. })
    }
}
