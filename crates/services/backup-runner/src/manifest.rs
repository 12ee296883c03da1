//! Defines what a record stores besides its tags, and writes and reads records.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use muster_backup::{Fault, Record};
use muster_types::Redacted;
use serde::{Deserialize, Serialize};

use crate::Node;
use crate::restic::Restic;

const FILE: &str = "/muster-record.json";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Manifest {
    /// The declared paths that existed, each with its path in the snapshot, which has no links.
    pub(crate) paths: BTreeMap<String, PathBuf>,
    /// The folder in the snapshot with the result of `save`.
    pub(crate) saved: Option<PathBuf>,
    pub(crate) accounts: Accounts,
    pub(crate) secrets: BTreeMap<String, Redacted<String>>,
    pub(crate) ssh_keys: BTreeSet<String>,
    /// How much was used on the file systems of the data.
    pub(crate) used_bytes: Option<u64>,
    /// The values that the node had in place of the defaults of its recipes; `None` if they were not recorded.
    pub(crate) kept_defaults: Option<BTreeMap<String, String>>,
}

impl Manifest {
    /// restic counts a file once for each of its hard links, and with its holes.
    pub(crate) fn room_for(&self, bytes: u64) -> u64 {
        bytes.min(self.used_bytes.unwrap_or(bytes))
    }
}

/// The ids of the local accounts, by name.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Accounts {
    pub(crate) users: BTreeMap<String, u32>,
    pub(crate) groups: BTreeMap<String, u32>,
}

impl Node<'_> {
    pub(crate) fn accounts(&self) -> io::Result<Accounts> {
        let ids = |file| -> io::Result<_> {
            let rows = table(&self.inside(file))?.into_iter();
            Ok(rows.filter_map(|row| Some((row.first()?.clone(), row.get(2)?.parse().ok()?))).collect())
        };
        Ok(Accounts { users: ids("/etc/passwd")?, groups: ids("/etc/group")? })
    }

    pub(crate) fn kept_defaults(&self) -> io::Result<BTreeMap<String, String>> {
        match fs_err::read(self.inside(muster_backup::KEPT_DEFAULTS_FILE)) {
            Ok(content) => Ok(serde_json::from_slice(&content)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
            Err(error) => Err(error),
        }
    }

    /// The home of each local account, with its id.
    pub(crate) fn homes(&self) -> io::Result<Vec<(PathBuf, u32)>> {
        let rows = table(&self.inside("/etc/passwd"))?.into_iter();
        Ok(rows.filter_map(|row| Some((row.get(5)?.into(), row.get(2)?.parse().ok()?))).collect())
    }
}

/// The fields of each line of passwd or group.
pub(crate) fn table(file: &Path) -> io::Result<Vec<Vec<String>>> {
    let text = fs_err::read(file)?;
    Ok(String::from_utf8_lossy(&text).lines().map(|line| line.split(':').map(str::to_owned).collect()).collect())
}

impl Restic<'_> {
    pub(crate) fn write_record(&self, record: &Record, manifest: &Manifest) -> Result<(), Fault> {
        let tags = record.tags().join(",");
        let words = ["backup", "--quiet", "--stdin", "--stdin-filename", FILE, "--host", &record.node, "--tag", &tags];
        let text = serde_json::to_vec_pretty(manifest).map_err(io::Error::from)?;
        Ok(self.when_unlocked(|| self.output(self.command(&words), &text)).map(drop)?)
    }

    pub(crate) fn manifest(&self, record: &Record) -> Result<Manifest, Fault> {
        Ok(self.json(&["dump", &record.id, FILE])?)
    }
}
