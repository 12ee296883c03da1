//! Deletes the unchanged files of a manifest, and says why others stay.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use muster_cloudinit::{Download, Item};
use tokio::task::yield_now;

use super::{Content, Entry, Installed, Name, Stage, is_empty, move_into_place};
use crate::apply::steps::kinds::software::pip;
use crate::apply::steps::safe_path::{Folder, SafePath};
use crate::apply::steps::undo::takeover::{DELETED, HostVersion, PackageFiles, SetAside, Verdict};
use crate::apply::steps::undo::{Assessment, Ledger, Undoer, undo_folder};
use crate::apply::steps::{StepError, files};

pub(in crate::apply) fn assess(undoer: &Undoer<'_>, item: &Item, folder: &str) -> Result<Assessment, StepError> {
    let installed = Installed::read(undoer.machine, item, folder)?;
    let manifest = &installed.manifest;
    let is_unrecorded =
        manifest.has_unrecorded && !manifest.entries.values().any(|entry| entry.is_own) && !is_empty(&installed.folder);
    if is_unrecorded || matches!(manifest.stage, Stage::New | Stage::Removed) {
        return Ok(installed.remainder(undoer)?.map_or(Assessment::Gone, Assessment::Stays));
    }
    Ok(if Ledger::on(undoer.machine).is_shared(&installed.folder) {
        Assessment::OnRequest("other nodes may use it on a shared file system")
    } else if manifest.is_of_image {
        Assessment::OnRequest("it came with the image, and the node may be unable to download it again")
    } else {
        match installed.verdict(undoer, item) {
            Some(Verdict::Delete) if installed.is_file => Assessment::TakeOut(DELETED),
            Some(Verdict::Delete) => Assessment::TakeOut(
                "its unchanged files are deleted; those that the host had before have copies in /var/backups/muster",
            ),
            Some(Verdict::Stay(reason)) => Assessment::OnRequest(reason),
            None => Assessment::Undo("the unchanged files that the cluster has installed are deleted"),
        }
    })
}

/// Returns why something stays, if so.
pub(in crate::apply) async fn remove(
    undoer: &Undoer<'_>,
    item: &Item,
    folder: &str,
) -> Result<Option<&'static str>, StepError> {
    let mut installed = Installed::read(undoer.machine, item, folder)?;
    if matches!(item, Item::Software { kind, .. } if kind == "pip") && installed.manifest.stage == Stage::Changing {
        pip::record_interrupted(&mut installed)?;
    }
    installed.manifest.repaired_step = None;
    installed.manifest.folder_mode = None;
    installed.manifest.is_of_image = false;
    installed.write(Stage::Incomplete)?;
    files::remove_tree(&installed.staging_path())?;
    if installed.verdict(undoer, item) == Some(Verdict::Delete) {
        installed.take_out(|_| true)?;
    }
    installed.delete(|_, _| true).await?;
    undoer.remove_empty_folders(&installed.folder)?;

    installed.write(Stage::Removed)?;
    let remainder = installed.remainder(undoer)?;
    if remainder.is_none() {
        Ledger::on(undoer.machine).remove_record(&installed.key)?;
    }
    Ok(remainder)
}

impl Installed<'_> {
    /// `None` if the files of the host return. Those of a checkout would be a part of some other commit.
    fn verdict(&self, undoer: &Undoer<'_>, item: &Item) -> Option<Verdict> {
        let Item::Software { kind, folder } = item else { return None };
        let mut replacing = self.manifest.entries.values().filter(|entry| entry.original.is_some());
        let verdict = match kind.as_str() {
            Download::COMMIT => replacing.next().map(|_| Verdict::Delete),
            Download::FILE if replacing.any(Entry::is_taken_over) => {
                Some(Verdict::of_file(self.machine, &self.machine.inside(folder), false))
            }
            _ => None,
        };
        verdict.filter(|_| undoer.ends_takeover_of(folder))
    }

    /// The files of the host that would end with the chosen entries.
    pub(in crate::apply) fn ending_files(&self, is_chosen: impl Fn(&Name) -> bool) -> Result<Vec<Name>, StepError> {
        let packages = PackageFiles::new(self.machine, &self.folder);
        let mut names = Vec::new();
        for (name, entry) in &self.manifest.entries {
            if entry.original.is_none() || !is_chosen(name) || self.backup_path(name).symlink_metadata().is_err() {
                continue;
            }
            let path = self.path(name);
            let is_edited = Content::at(&path)?.is_some() && !entry.content.is_at(&path)?;
            if !is_edited && Verdict::of_part(&packages, &path) == Verdict::Delete {
                names.push(name.clone());
            }
        }
        Ok(names)
    }

    /// Saves what the chosen files have replaced, so that it does not return when they are deleted.
    pub(in crate::apply) fn take_out(&mut self, is_chosen: impl Fn(&Name) -> bool) -> Result<(), StepError> {
        let names = self.ending_files(is_chosen)?;
        if names.is_empty() {
            return Ok(());
        }
        let mut set_aside = SetAside::read(self.machine)?;
        for name in &names {
            let backup = self.backup_path(name);
            let saved = backup.symlink_metadata().map_err(StepError::read(&backup))?;
            let access = [saved.mode() & 0o7777, saved.uid(), saved.gid()];
            let version = fs_err::read_link(&backup).map_or(HostVersion::File { backup, access }, HostVersion::Link);
            set_aside.add_file(self.machine, &self.path(name), version)?;
        }

        // They now count as files that have replaced nothing.
        set_aside.write(self.machine)?;
        for name in &names {
            self.manifest.entries.entry(name.clone()).and_modify(|entry| entry.original = None);
        }
        Ledger::on(self.machine).put_record(&self.key, &self.manifest)?;
        for backup in names.iter().map(|name| self.backup_path(name)) {
            fs_err::remove_file(&backup).map_err(StepError::write(&backup))?;
        }
        Ok(())
    }

    /// Takes the chosen entries off the node and out of the manifest. Those that have to stay keep their entries.
    pub(in crate::apply) async fn delete(
        &mut self,
        is_chosen: impl Fn(&Name, &Entry) -> bool,
    ) -> Result<(), StepError> {
        let chosen = self.manifest.entries.iter().rev().filter(|(name, entry)| is_chosen(name, entry));
        for name in chosen.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            if self.delete_one(&name, &self.manifest.entries[&name])? {
                self.manifest.entries.remove(&name);
            }
            yield_now().await;
        }
        Ok(())
    }

    /// Returns whether nothing of the cluster is left at the path.
    fn delete_one(&self, name: &Name, entry: &Entry) -> Result<bool, StepError> {
        let path = self.path(name);
        if !entry.is_own {
            return Ok(true);
        }
        if entry.content == Content::Folder {
            return Ok(undo_folder(&path));
        }
        let spot = match SafePath::find(&path) {
            // A user has put a link or a file in the place of a folder.
            Err(StepError::Link { .. } | StepError::Read { .. }) => return Ok(false),
            spot => spot?,
        };
        let backup = self.backup_path(name);
        let has_backup = entry.original.is_some() && Content::at(&backup)?.is_some();
        if entry.original.is_some() && !has_backup {
            return Ok(true);
        }
        let exists = Content::at(&path)?.is_some();
        if exists && !entry.content.is_at(&path)? {
            if has_backup {
                self.save_original(&path, &backup)?;
            }
            return entry.original.as_ref().map_or(Ok(false), |original| original.is_at(&path));
        }

        if has_backup {
            move_into_place(&backup, &path)?;
        } else if let Some(spot) = spot {
            remove_bytecode(&path);
            if exists {
                spot.folder.remove(&spot.name).map_err(StepError::write(&path))?;
            }
        }
        Ok(true)
    }

    /// The backup would be lost when the host leaves.
    fn save_original(&self, path: &Path, backup: &Path) -> Result<(), StepError> {
        let saved = super::save(self.machine, path, backup)?;
        let text = format!("{}: the version from before the cluster is {}", path.display(), saved.display());
        Ledger::on(self.machine).record_remaining(text)
    }

    fn remainder(&self, undoer: &Undoer<'_>) -> Result<Option<&'static str>, StepError> {
        let mut left = self.manifest.entries.iter().filter(|(name, _)| self.path(name).symlink_metadata().is_ok());
        let is_own_folder = !self.is_file && undoer.created_folders(&self.folder)?.contains(&self.folder.as_path());
        Ok(if is_empty(&self.folder) {
            None
        } else if self.manifest.has_unrecorded {
            Some("a script has installed it without recording its files")
        } else if left.clone().any(|(_, entry)| entry.content != Content::Folder) {
            Some("some of its files were changed after the cluster installed them")
        } else {
            let has_others = left.next().is_some() || is_own_folder && self.manifest.stage == Stage::Removed;
            has_others.then_some("its folder has files that it has not installed")
        })
    }
}

/// Python compiles `NAME.py` into `__pycache__/NAME.TAG.pyc`. What cannot be deleted keeps its folder listed.
fn remove_bytecode(source: &Path) {
    let Some(stem) = source.file_stem().filter(|_| source.extension() == Some("py".as_ref())) else { return };
    let cache = source.with_file_name("__pycache__");
    let Ok(Some(folder)) = Folder::find(&cache) else { return };
    let prefix = [stem.as_encoded_bytes(), b"."].concat();
    for entry in fs_err::read_dir(&cache).into_iter().flatten().flatten() {
        let name = entry.file_name();
        if name.as_encoded_bytes().starts_with(&prefix) && name.as_encoded_bytes().ends_with(b".pyc") {
            folder.remove(&name).ok();
        }
    }
    undo_folder(&cache);
}
