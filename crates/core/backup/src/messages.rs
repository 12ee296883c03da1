//! Defines the orders of the owner to a node's program for backups, and the lines of JSON with which it answers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use muster_types::{Redacted, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{Doubt, Size};

/// `keys` name the data that an order is about.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "order")]
pub enum Order {
    Prepare(Preparation),
    Run {
        keys: BTreeSet<String>,
        /// The data counts as it is now, also if it is new or much smaller.
        accepts: bool,
    },
    /// Deletes the backups that `keep` does not cover, and reads back a part of the others.
    Prune,
    List {
        keys: BTreeSet<String>,
    },
    Test {
        key: String,
        at: Option<Timestamp>,
        /// Where it is restored, if not in the node's own folder.
        scratch: Option<String>,
    },
    Get {
        key: String,
        path: String,
        at: Option<Timestamp>,
        folder: String,
    },
    /// Keeps the units of this data, which is gone, from starting until it is restored.
    AwaitRestore {
        keys: BTreeSet<String>,
    },
    Restore(RestoreOrder),
    /// After a restore has finished, or to give it up.
    EndRestore,
}

/// Creates the node's repositories if they are new, and gives them their keys.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Preparation {
    pub user_password: Redacted<String>,
    /// Those that the user and the nodes had before, by group.
    pub former_passwords: BTreeMap<String, Vec<Redacted<String>>>,
    /// The ids of the repositories that must exist, by group.
    pub known: BTreeMap<String, String>,
    /// Whether a repository without a known id may be created.
    pub may_create: bool,
    /// The pinned key of an SFTP server.
    pub host_key: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RestoreOrder {
    /// A repeated order with the same id continues.
    pub id: String,
    pub stage: RestoreStage,
    pub keys: BTreeSet<String>,
    pub at: Option<Timestamp>,
    /// The nodes of its group.
    pub members: BTreeSet<String>,
    /// Digests of the SSH keys of people whose access has ended.
    pub ended_keys: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoreStage {
    /// Before units start.
    Files,
    /// When the software runs.
    Load,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Message {
    Progress(String),
    /// What the user should know afterwards.
    Notice(String),
    Prepared {
        group: String,
        id: String,
        host_key: Option<String>,
    },
    /// One that was made, listed, tested or restored.
    Backup(ListedBackup),
    /// A restore has chosen this backup. It may still fail because other data has none.
    Chosen(ChosenBackup),
    /// A part of a secret from a backup, in hexadecimal digits, since lines are short and known secrets are redacted.
    Secret {
        name: String,
        part: String,
    },
    /// This restore, or one that it replaces, has begun to load dumps, so its software may be unhealthy until it ends.
    LoadHasBegun,
    /// The order has failed for this data, or else as a whole.
    Failed {
        key: Option<String>,
        fault: Fault,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChosenBackup {
    pub time: Timestamp,
    pub paths: BTreeSet<String>,
    /// The values that its node had in place of the defaults of its recipes; `None` if they were not recorded.
    pub kept_defaults: Option<BTreeMap<String, String>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedBackup {
    pub key: String,
    pub node: String,
    pub time: Timestamp,
    /// The id of restic's snapshot.
    pub snapshot: String,
    pub size: Size,
    pub doubt: Option<Doubt>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    pub cause: String,
    pub remedy: String,
}

impl Fault {
    pub fn new(cause: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { cause: cause.into(), remedy: remedy.into() }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.cause)
    }
}

impl From<std::io::Error> for Fault {
    fn from(error: std::io::Error) -> Self {
        Self::new(error.to_string(), "check the node's disks and their free space, then try again")
    }
}
