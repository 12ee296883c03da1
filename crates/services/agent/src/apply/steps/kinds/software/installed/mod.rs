//! Records the files that an archive or pip has put into a folder. Only those are ever deleted, and only if unchanged: the
//! folder may be `/usr/local/bin`, or hold uploads.

mod content;
pub(in crate::apply) mod removal;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use muster_api::Difference;
use muster_cloudinit::{Item, Step};
use serde::{Deserialize, Serialize};

use crate::apply::steps::files::Ids;
use crate::apply::steps::kinds::Observation;
use crate::apply::steps::kinds::copy::upkeep::with_files_of_trees;
use crate::apply::steps::safe_path::SafePath;
use crate::apply::steps::undo::{Ledger, digest};
use crate::apply::steps::{Machine, StepError, is_guarded_folder};

pub(in crate::apply) use content::{Content, Name, sha256_of};
pub(in crate::apply) use versions::{copy, save};

/// The files of one step in its folder.
pub(super) struct Installed<'a> {
    pub(super) machine: &'a Machine,
    key: String,
    pub(super) folder: PathBuf,
    /// Whether the step has only one file in a folder of others.
    is_file: bool,
    pub(super) manifest: Manifest,
}

/// Later versions must be able to read it.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) stage: Stage,
    /// By their paths in the folder, so a folder comes before its content.
    pub(super) entries: Entries,
    /// What an update is about to write. After a kill, each path has either that or its former entry.
    pub(super) pending: Entries,
    /// The hash of the step whose files are being restored.
    pub(super) repaired_step: Option<String>,
    /// The mode that the archive gives to the folder itself.
    pub(super) folder_mode: Option<u32>,
    /// Whether any change of its files is drift, and not only one of its programs.
    #[serde(default)]
    pub(super) is_exact: bool,
    /// The user to whom the step has given its files.
    #[serde(default)]
    pub(super) user: Option<u32>,
    /// The commit or checksum whose files were installed last.
    #[serde(default)]
    pub(super) pin: String,
    /// Whether a setup script has installed files without recording them.
    pub(super) has_unrecorded: bool,
    /// Whether the machine's image has brought the files.
    #[serde(default)]
    pub(super) is_of_image: bool,
    /// The packages and files of a virtual environment that the cluster has not installed.
    pub(super) of_others: BTreeSet<String>,
}

pub(super) type Entries = BTreeMap<Name, Entry>;

#[derive(Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    #[default]
    New,
    Changing,
    /// A change or removal is incomplete, and all that it has installed is recorded.
    Incomplete,
    /// With the hash of the step.
    Complete(String),
    /// The entries are what had to stay.
    Removed,
}

#[derive(Clone, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts in a stored format")]
pub(super) struct Entry {
    pub(super) content: Content,
    pub(super) mode: u32,
    /// Whether a change of its content is drift. Other files may be settings or data, which their software changes.
    pub(super) is_program: bool,
    /// False if it was there already.
    pub(super) is_own: bool,
    /// Whether only a former version had it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_obsolete: bool,
    /// What it has replaced. That has a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) original: Option<Content>,
    /// Whether the host had one of its earlier versions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) had_version: bool,
}

impl Entry {
    /// Whether the host had the file as the cluster then declared it.
    pub(super) fn is_taken_over(&self) -> bool {
        self.original.as_ref().is_some_and(|original| self.had_version || original.is_same(&self.content))
    }

    /// For something that exists at this path.
    pub(super) fn new(path: &Path, content: Content, is_own: bool) -> Result<Self, StepError> {
        let mode = path.symlink_metadata().map_err(StepError::read(path))?.mode() & 0o7777;
        let is_program = matches!(content, Content::File { .. }) && mode & 0o100 != 0 && starts_like_program(path);
        Ok(Self { content, mode, is_program, is_own, is_obsolete: false, original: None, had_version: false })
    }
}

impl<'a> Installed<'a> {
    pub(super) fn read(machine: &'a Machine, item: &Item, folder: &str) -> Result<Self, StepError> {
        let key = item.to_string();
        let is_file = matches!(item, Item::Software { kind, .. } if kind == muster_cloudinit::Download::FILE);
        let mut folder = machine.inside(folder);
        if is_file {
            folder.pop();
        }
        let mut manifest: Manifest = Ledger::on(machine).record(&key)?.unwrap_or_default();
        for (name, entry) in std::mem::take(&mut manifest.pending) {
            let found = Content::hashed(&folder.join(name.path()))?;
            if found.is_some_and(|found| found.is_same(&entry.content)) {
                manifest.entries.insert(name, entry);
            }
        }
        Ok(Self { machine, key, folder, is_file, manifest })
    }

    pub(super) fn write(&mut self, stage: Stage) -> Result<(), StepError> {
        self.manifest.stage = stage;
        Ledger::on(self.machine).put_record(&self.key, &self.manifest)
    }

    /// Adds entries for what is at this path of the folder, and for the folders above it. Reads no file.
    pub(super) fn add_existing(&mut self, relative: &Path, is_own: bool) -> Result<(), StepError> {
        for name in relative.ancestors().filter(|path| !path.as_os_str().is_empty()).map(Name::of) {
            let path = self.path(&name);
            if !self.manifest.entries.contains_key(&name)
                && let Some(content) = Content::at(&path)?
            {
                self.manifest.entries.insert(name, Entry::new(&path, content, is_own)?);
            }
        }
        Ok(())
    }

    /// Makes these the entries. Former ones that could not be deleted are no longer observed.
    pub(super) fn replace_entries(&mut self, entries: Entries) {
        let former = std::mem::replace(&mut self.manifest.entries, entries);
        for (name, entry) in former {
            let path = self.path(&name);
            if !self.manifest.entries.contains_key(&name) && path.symlink_metadata().is_ok() {
                if entry.content != Content::Folder && !entry.is_obsolete {
                    self.machine.warn(format!("{} is no longer needed, but was changed, and is kept", path.display()));
                }
                self.manifest.entries.insert(name, Entry { is_obsolete: true, ..entry });
            }
        }
    }

    /// Flushes the files first, since a complete manifest vouches for them.
    pub(super) async fn complete(&mut self, step: &Step) -> Result<(), StepError> {
        let path = self.folder.clone();
        let flush = move || {
            std::fs::File::open(&path)
                .and_then(|folder| Ok(rustix::fs::syncfs(folder)?))
                .map_err(StepError::write(&path))
        };
        if self.machine.is_live() && Ledger::of(self.machine).is_some() {
            super::blocking(flush).await?;
        }
        self.write(Stage::Complete(step.hash.to_string()))
    }

    pub(super) fn is_of(&self, step: &Step) -> bool {
        self.manifest.stage == Stage::Complete(step.hash.to_string())
    }

    /// Records that the files are about to change. Returns whether they are only restored, also after an interruption.
    pub(super) fn begin(&mut self, step: &Step) -> Result<bool, StepError> {
        let hash = step.hash.to_string();
        let is_repair = self.is_of(step) || self.manifest.repaired_step.as_ref() == Some(&hash);
        if is_repair {
            super::count_repair(self.machine, &step.hash)?;
        }
        self.manifest.repaired_step = is_repair.then_some(hash);
        self.manifest.has_unrecorded &= self.folder.exists();
        self.write(Stage::Changing).map(|()| is_repair)
    }

    pub(super) fn path(&self, name: &Name) -> PathBuf {
        self.folder.join(name.path())
    }

    /// A path beside the manifest, which is deleted with it.
    pub(super) fn private_path(&self, name: &str) -> PathBuf {
        Ledger::on(self.machine).record_folder(&self.key).join(name)
    }

    pub(super) fn backup_path(&self, name: &Name) -> PathBuf {
        self.private_path(&digest(name.path().as_os_str().as_encoded_bytes()))
    }

    /// Where an archive is unpacked first: on the same file system, unless a user could interfere there.
    pub(super) fn staging_path(&self) -> PathBuf {
        if is_guarded_folder(&self.folder).unwrap_or(false) && !Ledger::on(self.machine).is_shared(&self.folder) {
            self.folder.join(".muster-unpacked")
        } else {
            self.private_path("unpacked")
        }
    }

    /// What is missing or changed, apart from the `ignored` paths.
    pub(super) fn differences(&self, ignored: &[String]) -> Observation {
        let folder = self.machine.path_on_node(&self.folder);
        if !matches!(self.manifest.stage, Stage::Complete(_))
            || !self.folder.is_dir()
            || self.manifest.has_unrecorded && is_empty(&self.folder)
        {
            return Ok(vec![Difference::new(folder, "is installed again")]);
        }
        let mut differences = Vec::new();
        for (name, entry) in self.manifest.entries.iter().filter(|(_, entry)| !entry.is_obsolete) {
            if let Some(text) = self.damage(name, entry)? {
                differences.push(Difference::new(self.machine.path_on_node(&self.path(name)), text));
            }
        }
        if !differences.is_empty() {
            let ignored = with_files_of_trees(self.machine, ignored)?;
            differences.retain(|difference| !ignored.contains(&difference.path));
        }
        Ok(differences)
    }

    /// A file that has been given to another account is that account's to change.
    pub(super) fn damage(&self, name: &Name, entry: &Entry) -> Result<Option<&'static str>, StepError> {
        let path = self.path(name);
        // A file that replaces one of the host keeps its owner, unless the step names one.
        let has_any_owner = self.manifest.is_exact && self.manifest.user.is_none() && entry.original.is_some();
        Ok(match path.symlink_metadata() {
            Err(_) => Some("is missing, and is restored"),
            Ok(found) if !has_any_owner && Some(found.uid()) != self.manifest.user.or(Ids::own().user) => {
                (self.manifest.is_exact && found.is_file()).then_some("has another owner, and is restored")
            }
            Ok(_) if !entry.is_program && !self.manifest.is_exact && entry.content != Content::Folder => None,
            Ok(_) if !entry.content.is_at(&path)? => Some("was changed, and is restored; the node keeps a copy"),
            Ok(found) if entry.is_own && found.is_file() && found.mode() & 0o7777 != entry.mode => {
                Some("gets its mode back")
            }
            Ok(_) => None,
        })
    }

    /// Saves a file or link for good that somebody has changed, and that is about to be overwritten.
    pub(super) fn save_edited(&self, name: &Name) -> Result<(), StepError> {
        let path = self.path(name);
        if matches!(Content::at(&path)?, None | Some(Content::Folder)) {
            return Ok(());
        }
        Ledger::on(self.machine).report_saved(&path, &save(self.machine, &path, &path)?)
    }
}

/// Moves a file or link out of a folder that only the agent uses.
pub(super) fn move_into_place(from: &Path, to: &Path) -> Result<(), StepError> {
    let target = SafePath::make(to, Ids::own())?;
    match fs_err::rename(from, target.folder.inside(&target.name)) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => copy(from, to),
        moved => moved.map_err(StepError::write(to)),
    }
}

/// Archives from other systems mark all their files as executable.
fn starts_like_program(path: &Path) -> bool {
    let mut start = [0; 4];
    let file = SafePath::find(path).ok().flatten().and_then(|spot| spot.read().ok()?);
    file.is_some_and(|mut file| file.read_exact(&mut start).is_ok())
        && (start.starts_with(b"#!") || start == *b"\x7fELF")
}

fn is_empty(folder: &Path) -> bool {
    !fs_err::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some())
}
