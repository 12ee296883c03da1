//! Records the entries that a copy has put on the node, and what they have replaced. Only those are ever deleted, and only if
//! they are unchanged. Nodes store these types, so later versions must be able to read them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use muster_cloudinit::Item;
use muster_cloudinit::content::Content;
use serde::{Deserialize, Serialize};

use crate::apply::steps::kinds::software::installed::{Name, sha256_of};
use crate::apply::steps::safe_path::SafePath;
use crate::apply::steps::undo::change::{Change, CopyChange};
use crate::apply::steps::undo::{Ledger, digest};
use crate::apply::steps::{Machine, StepError};

/// A copy with its record.
pub(super) struct Recorded {
    pub(super) machine: Machine,
    pub(super) place: CopyChange,
    /// The path by which documents name it.
    named_path: PathBuf,
    /// Contains the record and the backups.
    folder: PathBuf,
    pub(super) is_stored: bool,
    pub(super) record: Record,
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Record {
    /// By their paths in the copy, so a folder comes before its content. The file or tree itself has the empty path.
    pub(super) entries: BTreeMap<Name, Entry>,
    /// What a step is about to write. After a kill, each path has either that or its former entry.
    pub(super) pending: BTreeMap<Name, Entry>,
    /// The files that a kill may have left.
    temporary_files: BTreeSet<Name>,
    /// The user and the group that the step has named, which its folders have.
    pub(super) owner: Option<[Option<u32>; 2]>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) kind: Kind,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) origin: Origin,
    /// The mode, user and group, as far as the step has named them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) named: [Option<u32>; 3],
    /// A file that still has this stamp is not read.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) stamp: Option<Stamp>,
    /// The file to which a link of the host has led.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) target: Option<Name>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) standing: Standing,
    /// Whether the host had one of its earlier versions.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) had_version: bool,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    Folder,
    /// With its target.
    Link(Name),
    File(Content),
}

#[derive(Default, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Origin {
    /// Nothing was there.
    #[default]
    New,
    Replaced(Box<Original>),
    /// A folder that was there, or what another host has written first.
    OfOthers,
    /// The cluster has written it without recording what was there.
    Unknown,
}

/// What the host had. A file has a backup.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Original {
    pub(super) kind: Kind,
    /// Mode, user and group.
    pub(super) access: [u32; 3],
    pub(super) modified: SystemTime,
}

#[derive(Default, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Standing {
    #[default]
    Wanted,
    /// A command of the document has changed it, so it is not restored.
    Adjusted,
    /// The step no longer has it.
    Left,
    /// It has left while `prune` was off.
    Kept,
}

/// The times of modification and of the inode's change, in nanoseconds. No program can set the second one.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Stamp(i64, i64);

impl Recorded {
    /// In a preview, the record is that after the handover.
    pub(super) fn read(machine: &Machine, item: &Item) -> Result<Self, StepError> {
        let is_tree = !matches!(item, Item::Copy { is_tree: false, .. });
        Self::at(machine, Ledger::on(machine).new_copy(item.path().unwrap_or_default(), is_tree))
    }

    pub(super) fn at(machine: &Machine, place: CopyChange) -> Result<Self, StepError> {
        let ledger = Ledger::on(machine);
        let key = place.key();
        let stored: Option<Record> = match machine.planned_records.get(&key) {
            Some(planned) => serde_json::from_slice(planned).map_err(|error| StepError::Journal(error.into()))?,
            None => ledger.record(&key)?,
        };
        let mut recorded = Self {
            machine: machine.clone(),
            named_path: machine.path_on_node(&place.path).into(),
            folder: ledger.record_folder(&key),
            is_stored: stored.is_some(),
            record: stored.unwrap_or_default(),
            place,
        };
        for (name, entry) in std::mem::take(&mut recorded.record.pending) {
            let path = recorded.path_of(&name, &entry);
            // What cannot be read is not as the step has written it.
            let has =
                |kind: &Kind| matches!(look(&path), Ok(Some(found)) if matches!(kind.is_at(&path, &found), Ok(true)));
            // Only the backup may have the host's file now, so its entry must not be forgotten.
            let is_overwritten = || {
                !recorded.record.entries.contains_key(&name)
                    && entry.original().is_some_and(|original| !has(&original.kind))
            };
            if has(&entry.kind) || is_overwritten() {
                recorded.record.entries.insert(name, entry);
            }
        }
        Ok(recorded)
    }

    pub(super) fn write(&mut self) -> Result<(), StepError> {
        let ledger = Ledger::on(&self.machine);
        if !self.is_stored {
            ledger.put(Change::Copy(self.place.clone()))?;
        }
        self.is_stored = true;
        ledger.put_record(&self.place.key(), &self.record)
    }

    /// Deletes the record with all backups if it has no entries, and otherwise writes it.
    pub(super) fn write_or_remove(&mut self) -> Result<(), StepError> {
        if !self.record.entries.is_empty() || self.has_temporary_files() {
            return self.write();
        }
        let ledger = Ledger::on(&self.machine);
        ledger.remove_record(&self.place.key())?;
        ledger.forget(&Change::Copy(self.place.clone()))
    }

    pub(super) fn path(&self, name: &Name) -> PathBuf {
        joined(&self.place.path, name)
    }

    /// Where the entry really is.
    pub(super) fn path_of(&self, name: &Name, entry: &Entry) -> PathBuf {
        entry.target.as_ref().map_or_else(|| self.path(name), Name::path)
    }

    /// The absolute path by which documents would name an entry.
    pub(super) fn named_path(&self, name: &Name) -> PathBuf {
        joined(&self.named_path, name)
    }

    pub(super) fn backup_path(&self, name: &Name) -> PathBuf {
        self.folder.join(digest(name.path().as_os_str().as_encoded_bytes()))
    }

    pub(super) fn is_own_folder(&self, name: &Name, entry: &Entry) -> Result<bool, StepError> {
        Ok(entry.kind == Kind::Folder
            && (entry.origin == Origin::New || Ledger::on(&self.machine).has_created_folder(&self.path(name))?))
    }

    /// Chooses the name under which these files are written before they get their own. The record must be written next.
    pub(super) fn plan_temporary_files(&mut self, files: impl Iterator<Item = PathBuf>) -> String {
        let name = format!(".muster-new-{:016x}", RandomState::new().hash_one(0));
        self.record.temporary_files.extend(files.map(|path| Name::of(&path.with_file_name(&name))));
        name
    }

    pub(super) fn has_temporary_files(&self) -> bool {
        !self.record.temporary_files.is_empty()
    }

    pub(super) fn remove_temporary_files(&mut self) {
        for name in std::mem::take(&mut self.record.temporary_files) {
            if let Ok(Some(spot)) = SafePath::find(&name.path()) {
                // Most of them do not exist.
                spot.folder.remove(&spot.name).ok();
            }
        }
    }
}

impl Entry {
    pub(super) fn new(kind: Kind, origin: Origin) -> Self {
        Self {
            kind,
            origin,
            named: [None; 3],
            stamp: None,
            target: None,
            standing: Standing::Wanted,
            had_version: false,
        }
    }

    /// Whether the path still has what the cluster has put there.
    pub(super) fn is_intact(&self, path: &Path, found: &Metadata) -> Result<bool, StepError> {
        match &self.kind {
            Kind::File(content) if self.stamp == Some(Stamp::of(found)) => {
                Ok(found.is_file() && found.len() == content.size)
            }
            kind => kind.is_at(path, found),
        }
    }

    pub(super) fn is_folder(&self) -> bool {
        self.kind == Kind::Folder
    }

    /// Whether the host had the file as the cluster then declared it.
    pub(super) fn is_taken_over(&self) -> bool {
        self.original().is_some_and(|original| self.had_version || original.kind == self.kind)
    }

    pub(super) fn is_of_step(&self) -> bool {
        matches!(self.standing, Standing::Wanted | Standing::Adjusted)
    }

    pub(super) fn original(&self) -> Option<&Original> {
        if let Origin::Replaced(original) = &self.origin { Some(original) } else { None }
    }
}

impl Kind {
    /// Reads a file only if it has the same size.
    pub(super) fn is_at(&self, path: &Path, found: &Metadata) -> Result<bool, StepError> {
        Ok(match self {
            Self::Folder => found.is_dir(),
            Self::Link(target) => found.is_symlink() && link_at(path)? == *target,
            Self::File(content) => {
                found.is_file() && found.len() == content.size && sha256_of(path)? == content.hash.to_string()
            }
        })
    }

    pub(super) fn size(&self) -> u64 {
        if let Self::File(content) = self { content.size } else { 0 }
    }
}

impl Stamp {
    pub(super) fn of(found: &Metadata) -> Self {
        let nanoseconds = |seconds: i64, rest: i64| seconds.wrapping_mul(1_000_000_000).wrapping_add(rest);
        Self(nanoseconds(found.mtime(), found.mtime_nsec()), nanoseconds(found.ctime(), found.ctime_nsec()))
    }
}

/// Follows no link at the end of the path. `None` if nothing is there.
pub(super) fn look(path: &Path) -> Result<Option<Metadata>, StepError> {
    match path.symlink_metadata() {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        found => found.map(Some).map_err(StepError::read(path)),
    }
}

pub(super) fn link_at(path: &Path) -> Result<Name, StepError> {
    Ok(Name::of(&fs_err::read_link(path).map_err(StepError::read(path))?))
}

/// Mode, user and group.
pub(super) fn access_of(found: &Metadata) -> [u32; 3] {
    [found.mode() & 0o7777, found.uid(), found.gid()]
}

/// The name of the file or tree itself.
pub(super) fn top() -> Name {
    Name::of(Path::new(""))
}

fn joined(root: &Path, name: &Name) -> PathBuf {
    let relative = name.path();
    if relative.as_os_str().is_empty() { root.to_owned() } else { root.join(relative) }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
