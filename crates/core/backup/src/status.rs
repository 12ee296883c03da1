//! Defines what a node records about its backups, and what its agent reports. It contains no secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use muster_types::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{Doubt, Fault, NodeSettings, Schedule, Size};

/// The entry of an agent's status with a `Status`.
pub const STATUS_PART: &str = "backups";
/// In the state folder.
pub const REPORT_FILE: &str = "report.json";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    pub schedule: Schedule,
    /// The keys of the data that the node backs up, each with whether it is replicated.
    pub covered: BTreeMap<String, bool>,
    /// The digests of the repositories in its settings.
    pub wanted: BTreeSet<String>,
    pub report: Report,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The digests of the repositories that `up` has prepared.
    pub prepared: BTreeSet<String>,
    /// When it has first done so.
    pub since: Option<Timestamp>,
    pub data: BTreeMap<String, DataStatus>,
    /// Those that the node prunes, by group.
    pub repositories: BTreeMap<String, RepositoryStatus>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DataStatus {
    /// The latest one that counts.
    pub backup: Option<LastBackup>,
    /// A later one that does not count.
    pub doubtful: Option<(Timestamp, Doubt)>,
    pub failure: Option<Attempt>,
    pub test: Option<LastTest>,
    pub test_failure: Option<Attempt>,
    /// Whether a restore has begun to change the data or holds its units, and has not ended.
    pub is_being_restored: bool,
    /// The mount points of other disks that the last backup found below its paths.
    pub disks: BTreeSet<PathBuf>,
    /// Whether the backups are on the same file system as the data.
    pub shares_disk: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastBackup {
    pub time: Timestamp,
    pub size: Size,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastTest {
    pub time: Timestamp,
    /// Whether only some files were read.
    pub is_sample: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RepositoryStatus {
    pub pruned: Option<Timestamp>,
    pub failure: Option<Attempt>,
    /// Whether the failure is only that another process had a lock.
    pub was_locked: bool,
}

/// One that has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    pub time: Timestamp,
    pub fault: Fault,
}

impl Status {
    pub fn new(settings: &NodeSettings, report: Report) -> Self {
        let data = settings.source.iter().flat_map(|source| &source.data);
        Self {
            schedule: settings.schedule.clone(),
            covered: data.map(|data| (data.key.clone(), data.is_replicated)).collect(),
            wanted: settings.repositories().map(crate::Repository::digest).collect(),
            report,
        }
    }

    /// The keys of the data whose restore has begun, and has not ended.
    pub fn unfinished(&self) -> BTreeSet<String> {
        self.report.data.iter().filter(|(_, status)| status.is_being_restored).map(|(key, _)| key.clone()).collect()
    }

    pub fn is_prepared(&self) -> bool {
        self.wanted.is_subset(&self.report.prepared)
    }
}
