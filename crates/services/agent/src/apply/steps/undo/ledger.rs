//! Stores the records of changes, one file for each. A record is on the disk before its change is made.

use std::io;
use std::path::{Path, PathBuf};

use muster_stdx::{create_private_dir, write_atomic, write_whole};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::change::{Change, digest};
use super::file_systems::FileSystems;
use super::file_user::FileUser;
use crate::apply::steps::StepError;
use crate::apply::steps::context::Machine;
use crate::node::records::{self, DamagedRecords, Loss};

/// The provider's folder, which only existing hosts have.
pub(crate) const HOME: &str = "/var/lib/muster-host";
/// The records of a machine that was created for the cluster.
const OWN_RECORDS: &str = "/var/lib/muster/apply/changes";
/// For content of others that would be lost otherwise. It outlives the cluster.
const SAVED: &str = "/var/backups/muster";
/// The extension of the empty file that marks a record as lost.
const LOST: &str = "lost";

/// The changes of a node.
pub(crate) struct Ledger<'a> {
    pub(crate) machine: &'a Machine,
    pub(super) folder: PathBuf,
    pub(super) is_existing_host: bool,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    /// Grows with each new record.
    order: usize,
    change: Change,
}

impl<'a> Ledger<'a> {
    /// `None` on a machine that was created for the cluster.
    pub(crate) fn of(machine: &'a Machine) -> Option<Self> {
        Some(Self::on(machine)).filter(|ledger| ledger.is_existing_host)
    }

    /// The ledger of any node.
    pub(crate) fn on(machine: &'a Machine) -> Self {
        let _own = FileUser::own();
        let home = machine.inside(HOME);
        let is_existing_host = machine.is_without_agent || home.join("claim.json").exists();
        let folder = if is_existing_host { home.join("changes") } else { machine.inside(OWN_RECORDS) };
        Self { machine, folder, is_existing_host }
    }

    /// Whether other hosts may see this file.
    pub(crate) fn is_shared(&self, path: &Path) -> bool {
        FileSystems::read(self.machine).is_shared(path)
    }

    /// Adds to what is listed when the host leaves.
    pub(crate) fn record_remaining(&self, text: String) -> Result<(), StepError> {
        self.put(Change::Remaining(text))
    }

    fn path(&self, key: &str, extension: &str) -> PathBuf {
        self.folder.join(digest(key.as_bytes())).with_extension(extension)
    }

    pub(super) fn get(&self, key: &str) -> Result<Option<Change>, StepError> {
        Ok(self.entry(&self.path(key, "json"))?.map(|entry| entry.change))
    }

    pub(crate) fn put(&self, change: Change) -> Result<(), StepError> {
        let _own = FileUser::own();
        let path = self.path(&change.key(), "json");
        let order = match self.entry(&path)? {
            Some(entry) => entry.order,
            None => self.next_order()?,
        };
        self.write_json(&path, &Entry { order, change })
    }

    fn entry(&self, path: &Path) -> Result<Option<Entry>, StepError> {
        self.read_json(path, path)
    }

    /// A damaged record is set aside under the file name of `name`.
    pub(super) fn read_json<T: DeserializeOwned>(&self, path: &Path, name: &Path) -> Result<Option<T>, StepError> {
        let _own = FileUser::own();
        let set_aside = |_: &[u8]| {
            // The next record of that file would replace its backup with what the cluster has written.
            let backup = path.with_extension("original");
            if backup.is_file() {
                let name = Path::new(backup.file_name().unwrap_or_default());
                self.save(name, &fs_err::read(&backup)?).map_err(io::Error::other)?;
            }
            // Unlike the damaged record, this mark outlasts the remedy of the status, and a new record of the same thing.
            if path == name {
                fs_err::File::create(path.with_extension(LOST))?;
            }
            self.damaged_records().take_as(path, name, Loss::Other).map(|()| None)
        };
        records::read_or_repair(path, records::parse_json, set_aside).map_err(StepError::read(path))
    }

    pub(crate) fn damaged_records(&self) -> DamagedRecords {
        DamagedRecords::of(&self.folder)
    }

    /// Whether the record with this key was damaged. Nothing then shows what the host had before the cluster.
    pub(super) fn is_lost(&self, key: &str) -> Result<bool, StepError> {
        self.get(key)?;
        let _own = FileUser::own();
        let mark = self.path(key, LOST);
        mark.try_exists().map_err(StepError::read(&mark))
    }

    /// When nothing is left of what the record has described.
    pub(super) fn end_loss(&self, key: &str) -> Result<(), StepError> {
        let _own = FileUser::own();
        let mark = self.path(key, LOST);
        records::remove(&mark).map_err(StepError::write(&mark))
    }

    /// For access that cannot be ended without its record. `remedy`: what a person can do instead.
    pub(super) fn lost_access(&self, key: &str, remedy: &str) -> StepError {
        let message = format!("this record was damaged, so access remains; {remedy}");
        StepError::read(&self.path(key, "json"))(io::Error::other(message))
    }

    pub(super) fn write_json(&self, path: &Path, value: &impl Serialize) -> Result<(), StepError> {
        let text = serde_json::to_vec(value).map_err(io::Error::other);
        let text = text.map_err(StepError::write(path))?;
        if self.is_existing_host {
            return write_private(path, &text);
        }
        // A sync would slow down every new node. If a power failure loses a record, its change is never undone.
        create_private_dir(path.parent().unwrap_or(&self.folder))
            .and_then(|()| write_whole(path, &text, 0o600))
            .map_err(StepError::write(path))
    }

    fn next_order(&self) -> Result<usize, StepError> {
        let mut last = self.machine.last_order.lock();
        let known = match *last {
            Some(known) => known,
            None => self.entries()?.last().map_or(0, |entry| entry.order),
        };
        Ok(*last.insert(known + 1))
    }

    pub(super) fn remove(&self, change: &Change) -> Result<(), StepError> {
        let path = self.path(&change.key(), "json");
        fs_err::remove_file(&path).map_err(StepError::write(&path))?;
        // Most records have no backup.
        fs_err::remove_file(path.with_extension("original")).ok();
        Ok(())
    }

    /// The newest first.
    pub(super) fn all(&self) -> Result<Vec<Change>, StepError> {
        Ok(self.entries()?.into_iter().rev().map(|entry| entry.change).collect())
    }

    fn entries(&self) -> Result<Vec<Entry>, StepError> {
        let mut entries = Vec::new();
        for path in self.paths()? {
            entries.extend(self.entry(&path)?);
        }
        entries.sort_by_key(|entry| entry.order);
        Ok(entries)
    }

    fn paths(&self) -> Result<Vec<PathBuf>, StepError> {
        let paths: io::Result<Vec<PathBuf>> = match fs_err::read_dir(&self.folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            entries => entries.and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect()),
        };
        let mut paths = paths.map_err(StepError::read(&self.folder))?;
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
        Ok(paths)
    }

    pub(in crate::apply) fn backup_path(&self, key: &str) -> PathBuf {
        self.path(key, "original")
    }

    pub(crate) fn put_backup(&self, key: &str, content: &[u8]) -> Result<(), StepError> {
        write_private(&self.backup_path(key), content)
    }

    pub(super) fn backup(&self, key: &str) -> Result<Vec<u8>, StepError> {
        let _own = FileUser::own();
        let path = self.backup_path(key);
        fs_err::read(&path).map_err(StepError::read(&path))
    }

    /// Saves a version of a file for good, and returns where. The same content is saved once.
    pub(super) fn save(&self, path: &Path, content: &[u8]) -> Result<PathBuf, StepError> {
        let saved = self.saved_path(path, &digest(content))?;
        write_private(&saved, content).map(|()| saved)
    }

    /// Where the version of a file with this digest is saved for good.
    pub(in crate::apply) fn saved_path(&self, path: &Path, digest: &str) -> Result<PathBuf, StepError> {
        let _own = FileUser::own();
        let folder = self.machine.inside(SAVED);
        // Others use the folder above, too, so it is not private.
        folder.parent().map_or(Ok(()), fs_err::create_dir_all).map_err(StepError::write(&folder))?;
        let relative = path.strip_prefix(self.machine.root()).unwrap_or(path).iter();
        let relative: PathBuf = relative.filter(|name| *name != ".." && *name != "/").collect();
        Ok(folder.join(relative).join(&digest[..12]))
    }
}

fn write_private(path: &Path, content: &[u8]) -> Result<(), StepError> {
    let _own = FileUser::own();
    let folder = path.parent().map_or(Ok(()), create_private_dir);
    folder.and_then(|()| write_atomic(path, content, 0o600)).map_err(StepError::write(path))
}
