//! Undoes files, appended text, modes and owners.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use muster_cloudinit::{Item, StepKind};
use nix::fcntl::OFlag;

use super::{Assessment, NO_RECORD, Undoer, copies};
use crate::apply::steps::StepError;
use crate::apply::steps::files::{Access, Ids, resolve, write};
use crate::apply::steps::safe_path::{Folder, SafePath, set_owner_and_mode};
use crate::apply::steps::undo::change::{Change, FileChange, digest, remember};
use crate::apply::steps::undo::files::{Found, undo_folder};
use crate::apply::steps::undo::restore::reload_daemons;

const SHARED: &str = "other nodes may use it on a shared file system";

impl Undoer<'_> {
    /// The file and its record, if both exist.
    fn recorded(&self, path: &str) -> Result<Option<(Found, FileChange)>, StepError> {
        let path = resolve(self.machine, path)?;
        Ok(Found::at(&path)?.zip(self.ledger().file(&path)?))
    }

    pub(super) fn assess_file(&self, path: &str) -> Result<Assessment, StepError> {
        let Some((found, file)) = self.recorded(path)?.filter(|(_, file)| file.written.is_some()) else {
            return self.assess_unrecorded(path);
        };
        let (content, _) = file.without_edits(&found.content, false);
        Ok(if file.is_origin_unknown {
            Assessment::OnRequest(NO_RECORD)
        } else if !file.is_written(&content) && !file.is_original(&content) {
            Assessment::OnRequest("it was changed after the cluster wrote it")
        } else if self.ledger().is_shared(&file.path) {
            Assessment::OnRequest(SHARED)
        } else if file.original.is_some() {
            Assessment::Undo("it gets its earlier content back")
        } else {
            Assessment::Undo("it is deleted")
        })
    }

    fn assess_unrecorded(&self, path: &str) -> Result<Assessment, StepError> {
        let ledger = self.ledger();
        let path = resolve(self.machine, path)?;
        if path.exists() {
            return Ok(Assessment::Stays(NO_RECORD));
        }
        let has_record = |change: &Change| matches!(change, Change::File(file) if file.path == path);
        let is_hidden = ledger.file(&path)?.is_none() && ledger.all()?.iter().any(has_record);
        Ok(if is_hidden { Assessment::Stays("its file system is not mounted there") } else { Assessment::Gone })
    }

    pub(super) async fn undo_file(&self, path: &str) -> Result<Option<&'static str>, StepError> {
        let ledger = self.ledger();
        let Some((found, mut file)) = self.recorded(path)? else { return Ok(None) };
        let (content, _) = file.without_edits(&found.content, false);
        if file.is_written(&content) || file.is_original(&content) {
            self.keep_copy(&file.path, &found)?;
        } else {
            // What others have written is saved for good.
            ledger.save_edited(&file.path, &found.content)?;
            remember(file.written.get_or_insert_default(), digest(&content));
        }

        if let Some(reason) = ledger.undo_file(&file, false)? {
            return Ok(Some(reason));
        }
        reload_daemons(self.machine, &[&file.path]).await;
        self.remove_empty_folders(&file.path)?;
        ledger.remove(&Change::File(Box::new(file))).map(|()| None)
    }

    fn keep_copy(&self, path: &Path, found: &Found) -> Result<(), StepError> {
        let folder = self.folder.join("removed");
        copies::keep(&folder, path, &found.content).map_err(StepError::write(&folder))
    }

    /// Removes the folders at and above a path that the cluster has created, as far as they are empty.
    pub(super) fn remove_empty_folders(&self, path: &Path) -> Result<(), StepError> {
        for folder in self.created_folders(path)? {
            if !undo_folder(folder) {
                break;
            }
            self.ledger().remove(&Change::Folder(folder.to_owned()))?;
        }
        Ok(())
    }

    fn created_folders<'p>(&self, path: &'p Path) -> Result<Vec<&'p Path>, StepError> {
        let mut created = Vec::new();
        for folder in path.ancestors() {
            created.extend(self.ledger().get(&Change::Folder(folder.to_owned()).key())?.map(|_| folder));
        }
        Ok(created)
    }

    pub(super) fn assess_addition(&self, path: &str, sha256: &str) -> Result<Assessment, StepError> {
        let Some((found, file)) = self.recorded(path)? else { return self.assess_unrecorded(path) };
        Ok(if without_addition(&file, &found, sha256) == found.content {
            Assessment::Gone
        } else if self.ledger().is_shared(&file.path) {
            Assessment::OnRequest(SHARED)
        } else {
            Assessment::Undo("the appended text is removed")
        })
    }

    pub(super) async fn undo_addition(&self, path: &str, sha256: &str) -> Result<(), StepError> {
        let Some((found, mut file)) = self.recorded(path)? else { return Ok(()) };
        self.keep_copy(&file.path, &found)?;
        let content = without_addition(&file, &found, sha256);
        write(self.machine, &file.path, &content, (found.access()[0], Ids::UNCHANGED))?;
        reload_daemons(self.machine, &[&file.path]).await;

        file.additions.retain(|addition| digest(&addition.content) != sha256);
        self.release(file)
    }

    /// Stores the record. If the cluster has nothing in the file any more, the file gets its mode and owner back, or is
    /// deleted if it is the cluster's own and empty.
    pub(super) fn release(&self, file: FileChange) -> Result<(), StepError> {
        if file.additions.is_empty() && file.written.is_none() && file.block.is_none() && !file.is_origin_unknown {
            self.ledger().undo_file(&file, false)?;
            self.remove_empty_folders(&file.path)?;
        }
        self.ledger().put(Change::File(Box::new(file)))
    }

    pub(super) fn assess_attribute(&self, item: &Item, path: &str) -> Result<Assessment, StepError> {
        let Some((found, file)) = self.recorded(path)? else { return Ok(Assessment::Gone) };
        let (mode, ids) = former_access(item, &file, &found);
        let is_set_by_step = !self.ledger().is_existing_host && file.written.is_some();
        let differs = !is_set_by_step && (mode != found.access()[0] || !ids.are(&found.metadata));
        Ok(if !differs && self.folders_of_owner(item, &file)?.is_empty() {
            Assessment::Gone
        } else if file.is_origin_unknown {
            Assessment::Stays(NO_RECORD)
        } else {
            Assessment::Undo("it returns to its earlier value, or to the default")
        })
    }

    pub(super) fn undo_attribute(&self, item: &Item, path: &str) -> Result<(), StepError> {
        let Some((found, file)) = self.recorded(path)? else { return Ok(()) };
        for (folder, mode) in self.folders_of_owner(item, &file)? {
            folder.set_owner_and_mode(mode, Ids::own())?;
        }
        if !self.ledger().is_existing_host && file.written.is_some() {
            return Ok(());
        }
        let (mode, ids) = former_access(item, &file, &found);
        let opened = SafePath::find(&file.path)?.map(|spot| spot.change(OFlag::O_RDONLY)).transpose()?.flatten();
        opened.map_or(Ok(()), |opened| set_owner_and_mode(&opened, &file.path, mode, ids).map(drop))
    }

    /// The folders that got the owner of a file when they were created for it, with their modes. One that has other files
    /// of that owner is in use.
    fn folders_of_owner(&self, item: &Item, file: &FileChange) -> Result<Vec<(Folder, u32)>, StepError> {
        let mut folders = Vec::new();
        if !matches!(item, Item::Owner(_)) {
            return Ok(folders);
        }
        for path in self.created_folders(&file.path)? {
            let found = fs_err::symlink_metadata(path).map_err(StepError::read(path))?;
            let is_wanted = self.wanted.iter().any(|step| {
                matches!(&step.kind, StepKind::File(other)
                    if other.owner.is_some() && self.machine.inside(&other.path).starts_with(path))
            });
            let mut entries = fs_err::read_dir(path).map_err(StepError::read(path))?.flatten();
            let is_used = entries.any(|entry| {
                !file.path.starts_with(entry.path()) && !entry.metadata().is_ok_and(|found| Ids::own().are(&found))
            });
            if is_wanted || is_used || Ids::own().are(&found) {
                break;
            }
            folders.extend(Folder::find(path)?.map(|folder| (folder, found.mode() & 0o7777)));
        }
        Ok(folders)
    }
}

fn without_addition(file: &FileChange, found: &Found, sha256: &str) -> Vec<u8> {
    let addition = file.additions.iter().find(|addition| digest(&addition.content) == sha256);
    let only = FileChange { additions: addition.cloned().into_iter().collect(), ..FileChange::default() };
    only.without_edits(&found.content, false).0
}

/// The mode and the owner of a file after one of them is undone.
fn former_access(item: &Item, file: &FileChange, found: &Found) -> (u32, Ids) {
    let current = found.access();
    let before = |index: usize| file.access[index].as_ref().and_then(|value| value.undone(&current[index]).copied());
    let (mode, ids) = match file.original {
        None => Access::public().default,
        Some(_) => (before(0).unwrap_or(current[0]), Ids { user: before(1), group: before(2) }),
    };
    if matches!(item, Item::Mode(_)) { (mode, Ids::UNCHANGED) } else { (current[0], ids) }
}
