//! Undoes files, appended text and deletions.

use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_cloudinit::Item;
use muster_cloudinit::StepKind;

use super::{Assessment, NO_RECORD, Undoer, copies};
use crate::apply::steps::StepError;
use crate::apply::steps::files::{Access, Ids, prepare, remove_temporary_files, resolve, write};
use crate::apply::steps::kinds::copy;
use crate::apply::steps::safe_path::SafePath;
use crate::apply::steps::undo::COPIES;
use crate::apply::steps::undo::change::{Change, FileChange, digest, remember};
use crate::apply::steps::undo::files::{Edit, Found, undo_folder};
use crate::apply::steps::undo::restore::reload_daemons;
use crate::apply::steps::undo::takeover::{DELETED, SetAside, Verdict};

const EDITED: &str = "it was changed after the cluster wrote it";

impl Undoer<'_> {
    /// The file and its record, if both exist.
    pub(super) fn recorded(&self, path: &str) -> Result<Option<(Found, FileChange)>, StepError> {
        let path = resolve(self.machine, path)?;
        Ok(Found::at(&path)?.zip(self.ledger().file(&path)?))
    }

    /// Records that a file is about to get this content, and creates its folders. `is_own`: it has content of the cluster.
    pub(in crate::apply) fn record_content(&self, path: &str, content: &[u8], is_own: bool) -> Result<(), StepError> {
        let ledger = self.ledger();
        let path = resolve(self.machine, path)?;
        if is_own && ledger.file(&path)?.is_none() {
            return ledger.record_own_file(&path, content);
        }
        prepare(self.machine, &path, Edit::Whole(content), Access::public())
    }

    pub(in crate::apply) fn is_shared(&self, item: &Item) -> bool {
        if item.is_copy() {
            return copy::removal::is_shared(self, item);
        }
        item.path().is_some_and(|path| self.ledger().is_shared(&self.machine.inside(path)))
    }

    pub(in crate::apply) fn unless_shared(&self, path: &str, effect: &'static str) -> Assessment {
        if self.ledger().is_shared(&self.machine.inside(path)) { Assessment::Shared } else { Assessment::Undo(effect) }
    }

    /// Copies a file to a folder that outlasts the cluster, and returns the path of the copy.
    pub(in crate::apply) fn save_for_good(&self, item: &Item) -> Result<Option<PathBuf>, StepError> {
        if item.is_copy() {
            return copy::removal::save_for_good(self, item);
        }
        // What cannot be read is not removed either.
        let Some(Ok(Some((found, file)))) = item.path().map(|path| self.recorded(path)) else { return Ok(None) };
        self.ledger().save(&file.path, &found.content).map(Some)
    }

    /// A list of rights whose record is lost would only be listed as kept, and its access would remain.
    pub(in crate::apply) fn require_record_of_rights(&self, item: &Item) -> Result<(), StepError> {
        let Some(name) = item.path().filter(|_| item.is_list_of_rights()) else { return Ok(()) };
        // Its assessment reports a path that cannot be read.
        let Ok(path) = resolve(self.machine, name) else { return Ok(()) };
        let ledger = self.ledger();
        let key = ledger.new_file(&path).key();
        if !ledger.is_lost(&key)? {
            return Ok(());
        }
        if path.exists() {
            Err(ledger.lost_access(&key, &format!("delete {name} on the node")))
        } else {
            ledger.end_loss(&key)
        }
    }

    pub(super) fn assess_file(&self, path: &str) -> Result<Assessment, StepError> {
        let Some((found, file)) = self.recorded(path)?.filter(|(_, file)| file.written.is_some()) else {
            return self.assess_unrecorded(path);
        };
        let (content, _) = file.without_edits(&found.content, false);
        let is_intact = file.is_written(&content) || file.is_original(&content);
        let verdict = self.verdict_on_file(path, &found, &file);
        Ok(if file.is_origin_unknown {
            Assessment::OnRequest(NO_RECORD)
        } else if let Some(reason) = self.ledger().need_of_others(&file) {
            Assessment::Stays(reason)
        } else if is_intact && verdict == Some(Verdict::Delete) {
            self.take_out_unless_shared(path, DELETED)
        } else if (!is_intact || verdict.is_some()) && self.without_declared_rights(&found, &file).is_some() {
            self.take_out_unless_shared(path, "it has to stay, and loses the access that the cluster has declared")
        } else if is_intact && let Some(Verdict::Stay(reason)) = verdict {
            Assessment::OnRequest(reason)
        } else if self.is_of_other_host(&file) {
            if file.is_written(&content) {
                Assessment::OnRequest("another host has written it first")
            } else {
                Assessment::Gone
            }
        } else if !is_intact {
            Assessment::OnRequest(EDITED)
        } else if file.original.is_some() && path.contains("authorized_keys") && !file.is_original(&content) {
            Assessment::OnRequest("its keys still work, because its earlier content may have keys that were revoked")
        } else if self.ledger().is_shared(&file.path) {
            Assessment::Shared
        } else if self.ledger().version_of_package(&file).is_some() {
            Assessment::Undo("it gets the content of its package")
        } else if file.original.is_some() {
            Assessment::Undo("it gets its earlier content back")
        } else {
            Assessment::Undo("it is deleted")
        })
    }

    /// Only the host that wrote a shared file first knows what was there before.
    pub(super) fn is_of_other_host(&self, file: &FileChange) -> bool {
        file.found_written && self.ledger().is_shared(&file.path)
    }

    fn assess_unrecorded(&self, path: &str) -> Result<Assessment, StepError> {
        let ledger = self.ledger();
        let path = resolve(self.machine, path)?;
        if path.exists() {
            return Ok(Assessment::Stays(NO_RECORD));
        }
        let has_record = |change: &Change| matches!(change, Change::File(file) if file.path == path);
        let is_hidden = ledger.file(&path)?.is_none() && ledger.all()?.iter().any(has_record);
        if is_hidden {
            return Ok(Assessment::Stays("its file system is not mounted there"));
        }

        self.assess_folder(&path)
    }

    /// A kill may have come between the removal of something and that of its folder.
    pub(in crate::apply) fn assess_folder(&self, path: &Path) -> Result<Assessment, StepError> {
        let innermost = self.created_folders(path)?.into_iter().find(|folder| folder.exists());
        let is_empty = |folder: &Path| fs_err::read_dir(folder).is_ok_and(|mut entries| entries.next().is_none());
        let has_folder = innermost.is_some_and(is_empty) && !self.ledger().is_shared(path);
        Ok(if has_folder { Assessment::Undo("its empty folder is deleted") } else { Assessment::Gone })
    }

    pub(super) async fn undo_file(&self, path: &str) -> Result<Option<&'static str>, StepError> {
        let ledger = self.ledger();
        let Some((found, mut file)) = self.recorded(path)? else {
            return self.after_change(&resolve(self.machine, path)?).await.map(|()| None);
        };
        let (content, _) = file.without_edits(&found.content, false);
        let is_intact = file.is_written(&content) || file.is_original(&content);
        let verdict = self.verdict_on_file(path, &found, &file);
        let reason_to_stay = match verdict {
            _ if !is_intact => Some(EDITED),
            Some(Verdict::Stay(reason)) => Some(reason),
            Some(Verdict::Delete) | None => None,
        };
        if reason_to_stay.is_some()
            && let Some(rest) = self.without_declared_rights(&found, &file)
        {
            if is_intact {
                ledger.save(&file.path, &found.content)?;
                ledger.record_file(&file.path, Edit::Whole(&rest), Access::public())?;
            } else {
                ledger.save_edited(&file.path, &found.content)?;
            }
            write(self.machine, &file.path, &rest, (found.access()[0], Ids::UNCHANGED))?;
            return self.after_change(&file.path).await.map(|()| reason_to_stay);
        }
        if verdict == Some(Verdict::Delete) {
            self.delete_file_of_host(&found, &file)?;
            return self.after_change(&file.path).await.map(|()| None);
        }

        if self.is_of_other_host(&file) {
            ledger.save_edited(&file.path, &found.content)?;
            file.original = None;
        } else if is_intact {
            self.keep_copy(&file.path, &found)?;
        } else {
            // What others have written is saved for good.
            ledger.save_edited(&file.path, &found.content)?;
            remember(file.written.get_or_insert_default(), digest(&content));
        }

        self.remove_temporary_files(&file.path);
        if let Some(reason) = ledger.undo_file(&file, false)? {
            return Ok(Some(reason));
        }
        self.after_change(&file.path).await.map(|()| None)
    }

    pub(in crate::apply) async fn after_change(&self, path: &Path) -> Result<(), StepError> {
        reload_daemons(self.machine, &[path]).await;
        self.remove_empty_folders(path)
    }

    /// Drops the record of a file that has left the list, unless its backup is the only copy of the original.
    pub(in crate::apply) fn forget_file(&self, path: &str) -> Result<(), StepError> {
        let ledger = self.ledger();
        let Some(file) = ledger.file(&resolve(self.machine, path)?)? else { return Ok(()) };
        let is_restored = match Found::at(&file.path)? {
            Some(found) => file.is_original(&found.content),
            None => file.original.is_none() || SetAside::read(self.machine)?.has_file(&file.path),
        };
        if is_restored || self.is_of_other_host(&file) { ledger.remove(&Change::File(Box::new(file))) } else { Ok(()) }
    }

    /// No later write would remove those of a killed run. In a shared folder, they may be another node's.
    pub(in crate::apply) fn remove_temporary_files(&self, path: &Path) {
        if !self.ledger().is_shared(path)
            && let Ok(Some(spot)) = SafePath::find(path)
        {
            remove_temporary_files(&spot, Duration::ZERO);
        }
    }

    fn keep_copy(&self, path: &Path, found: &Found) -> Result<(), StepError> {
        let folder = self.folder.join(COPIES);
        copies::keep(&folder, path, &found.content).map_err(StepError::write(&folder))
    }

    /// After files were undone. A failure only leaves more copies.
    pub(in crate::apply) fn trim_copies(&self) {
        let folder = self.folder.join(COPIES);
        if folder.exists()
            && let Err(error) = copies::trim(&folder)
        {
            tracing::warn!(%error, "cannot delete the oldest copies of removed files");
        }
    }

    /// Removes the folders at and above a path that the cluster has created, as far as they are empty.
    pub(in crate::apply) fn remove_empty_folders(&self, path: &Path) -> Result<(), StepError> {
        for folder in self.created_folders(path)? {
            if !undo_folder(folder) {
                break;
            }
            self.ledger().remove(&Change::Folder(folder.to_owned()))?;
        }
        Ok(())
    }

    /// Ends below a folder that the document declares.
    pub(in crate::apply) fn created_folders<'p>(&self, path: &'p Path) -> Result<Vec<&'p Path>, StepError> {
        let mut created = Vec::new();
        let declared = self.wanted.iter().filter_map(|step| match &step.kind {
            StepKind::Folder(folder) => Some(self.machine.inside(&folder.0.path)),
            _ => None,
        });
        let declared: Vec<PathBuf> = declared.filter(|folder| path.starts_with(folder)).collect();
        for folder in path.ancestors().take_while(|folder| declared.iter().all(|other| other != folder)) {
            created.extend(self.ledger().get(&Change::Folder(folder.to_owned()).key())?.map(|_| folder));
        }
        Ok(created)
    }

    pub(super) fn assess_addition(&self, path: &str, sha256: &str) -> Result<Assessment, StepError> {
        let Some((found, file)) = self.recorded(path)? else { return self.assess_unrecorded(path) };
        match self.addition_of_host(&found, &file, sha256)? {
            Some((_, Verdict::Delete)) => {
                return Ok(Assessment::TakeOut(
                    "the host had this text before the cluster; it is removed, and a copy is kept in /var/backups/muster",
                ));
            }
            Some((_, Verdict::Stay(reason))) => return Ok(Assessment::OnRequest(reason)),
            None => {}
        }
        // A crash may have come between the removal of the text and that of the file.
        let is_emptied =
            found.content.is_empty() && file.original.is_none() && file.written.is_none() && !file.is_origin_unknown;
        Ok(if without_addition(&file, &found, sha256) == found.content && !is_emptied {
            Assessment::Gone
        } else if self.ledger().is_shared(&file.path) {
            Assessment::Shared
        } else {
            Assessment::Undo("the appended text is removed")
        })
    }

    pub(super) async fn undo_addition(&self, path: &str, sha256: &str) -> Result<(), StepError> {
        let Some((found, mut file)) = self.recorded(path)? else {
            return self.after_change(&resolve(self.machine, path)?).await;
        };
        self.remove_temporary_files(&file.path);
        if let Some((range, _)) = self.addition_of_host(&found, &file, sha256)? {
            self.delete_text_of_host(&found, &file, range)?;
        } else {
            self.keep_copy(&file.path, &found)?;
            let content = without_addition(&file, &found, sha256);
            write(self.machine, &file.path, &content, (found.access()[0], Ids::UNCHANGED))?;
        }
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

    pub(super) fn assess_absence(&self, path: &str) -> Result<Assessment, StepError> {
        let ledger = self.ledger();
        let path = self.machine.inside(path);
        Ok(if ledger.get(&Change::Deleted(path.clone()).key())?.is_none() {
            Assessment::Gone
        } else if ledger.is_shared(&path) {
            Assessment::Shared
        } else if ledger.can_bring_back(&path)? {
            Assessment::Undo("the deleted file returns")
        } else {
            Assessment::Undo("another file is there now, so the deleted one is saved in /var/backups/muster")
        })
    }

    pub(super) async fn undo_absence(&self, path: &str) -> Result<Option<&'static str>, StepError> {
        let path = self.machine.inside(path);
        self.remove_temporary_files(&path);
        if let Some(saved) = self.ledger().bring_back(&path)? {
            let text = format!("{}: {saved}", path.display());
            self.machine.warn(text.clone());
            self.ledger().record_remaining(text)?;
        }
        reload_daemons(self.machine, &[&path]).await;
        self.ledger().remove(&Change::Deleted(path)).map(|()| None)
    }

    /// The file of a user's keys, if the cluster has created it and nobody else has lines in it.
    fn own_keys_file(&self, user: &str) -> Option<(Found, FileChange)> {
        let home = self.machine.directory().user(user).ok()??.home;
        let (found, file) = self.recorded(&format!("{home}/.ssh/authorized_keys")).ok()??;
        let is_own = file.original.is_none() && file.without_edits(&found.content, false).0.is_empty();
        (is_own && file.additions.is_empty() && file.written.is_none() && !self.ledger().is_shared(&file.path))
            .then_some((found, file))
    }

    fn keys_folder(&self, user: &str) -> Option<PathBuf> {
        Some(self.machine.inside(&self.machine.directory().user(user).ok()??.home).join(".ssh"))
            .filter(|folder| folder.exists())
    }

    pub(super) fn assess_keys_file(&self, user: &str) -> Assessment {
        let is_in_kept_home = self.wanted_user(user).is_none() && self.ledger().has_created_user(user);
        match self.own_keys_file(user) {
            Some(_) if !is_in_kept_home => Assessment::Undo("it is deleted after its last key"),
            None if !is_in_kept_home && let Some(folder) = self.keys_folder(user) => {
                self.assess_folder(&folder).unwrap_or(Assessment::Gone)
            }
            _ => Assessment::Gone,
        }
    }

    pub(super) fn undo_keys_file(&self, user: &str) -> Result<Option<&'static str>, StepError> {
        match self.own_keys_file(user) {
            Some((found, _)) if !found.content.is_empty() => Ok(Some("it still has keys")),
            Some((_, file)) => self.release(FileChange { block: None, ..file }).map(|()| None),
            None => self.keys_folder(user).map_or(Ok(()), |folder| self.remove_empty_folders(&folder)).map(|()| None),
        }
    }
}

fn without_addition(file: &FileChange, found: &Found, sha256: &str) -> Vec<u8> {
    let addition = file.additions.iter().find(|addition| digest(&addition.content) == sha256);
    let only = FileChange { additions: addition.cloned().into_iter().collect(), ..FileChange::default() };
    only.without_edits(&found.content, false).0
}
