//! Decides what a file returns to if others than steps have written it: packages, images and setup scripts.

use std::io;
use std::path::{Path, PathBuf};

use super::change::{Change, FileChange, Setting, digest, remember};
use super::files::{Found, undo_folder};
use super::ledger::Ledger;
use crate::apply::steps::StepError;
use crate::apply::steps::kinds::software::packages::configuration::{is_shipped, shipped_beside};
use crate::apply::steps::kinds::software::repository::sources::is_key_of_others;

impl Ledger<'_> {
    /// Returns why the file is not as it would be without the cluster, if so.
    pub(super) fn undo_file(&self, file: &FileChange, is_shared: bool) -> Result<Option<&'static str>, StepError> {
        if let Some(reason) = self.need_of_others(file) {
            return Ok(Some(reason));
        }
        let Some((source, shipped, found)) = self.version_of_package(file) else {
            return self.restore_file(file, is_shared);
        };
        let mut file = FileChange { original: Some(shipped.as_original()), is_of_package: true, ..file.clone() };
        let is_new = !self.backup_path(&file.key()).exists();
        for ((setting, before), now) in
            file.access.iter_mut().zip(shipped.access()).zip(found.access()).filter(|_| is_new)
        {
            *setting = Some(Setting { before, written: vec![now] });
        }
        self.put_backup(&file.key(), &shipped.content)?;
        self.put(Change::File(Box::new(file.clone())))?;
        if source != file.path {
            fs_err::remove_file(&source).map_err(StepError::write(&source))?;
        }
        self.restore_file(&file, is_shared)
    }

    /// Why a file that the cluster has created must stay.
    pub(super) fn need_of_others(&self, file: &FileChange) -> Option<&'static str> {
        (file.original.is_none() && is_key_of_others(self.machine, &file.path))
            .then_some("another source of apt needs this key")
    }

    pub(in crate::apply) fn has_written(&self, path: &Path) -> bool {
        matches!((self.file(path), Found::at(path)), (Ok(Some(file)), Ok(Some(found))) if file.is_written(&found.content))
    }

    pub(in crate::apply) fn has_created_folder(&self, path: &Path) -> Result<bool, StepError> {
        Ok(self.get(&Change::Folder(path.to_owned()).key())?.is_some())
    }

    /// Where a package has its current version of the file, that version, and the cluster's. `None` if the host had one of
    /// its own, which then returns.
    pub(super) fn version_of_package(&self, file: &FileChange) -> Option<(PathBuf, Found, Found)> {
        if file.original.is_some() && !file.is_of_package {
            return None;
        }
        let found = Found::at(&file.path).ok()?.filter(|found| file.is_written(&found.content))?;
        let is_equal = || is_shipped(self.machine, &file.path, &found.content).then(|| file.path.clone());
        let source = shipped_beside(self.machine, &file.path).or_else(is_equal)?;
        Some((source.clone(), Found::at(&source).ok()??, found))
    }

    /// Undoes a file while its step is still in the document.
    pub(in crate::apply) fn take_back(&self, path: &Path) -> Result<(), StepError> {
        match self.file(path)? {
            Some(file) if self.undo_file(&file, false)?.is_none() => self.remove(&Change::File(Box::new(file))),
            _ => Ok(()),
        }
    }

    /// For a file that was written for the cluster without a record, so there is no original to bring back.
    pub(in crate::apply) fn record_own_file(&self, path: &Path, content: &[u8]) -> Result<(), StepError> {
        if self.file(path)?.is_some() {
            return Ok(());
        }
        let mut file = self.new_file(path);
        remember(file.written.get_or_insert_default(), digest(content));
        self.put(Change::File(Box::new(file)))
    }

    /// For a folder that the builder of an image has filled. Every system has the topmost ones, and those in `/usr/local`.
    pub(in crate::apply) fn record_own_folder(&self, path: &Path) -> Result<(), StepError> {
        let is_standard =
            ["/", "/usr", "/usr/local"].iter().any(|above| path.parent() == Some(&self.machine.inside(above)));
        if is_standard { Ok(()) } else { self.put(Change::Folder(path.to_owned())) }
    }

    /// Deletes a file whose name only Muster uses, whoever has written it, and then its folder if that is empty.
    pub(crate) fn discard_file(&self, path: &Path) -> Result<(), StepError> {
        match fs_err::remove_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed.map_err(StepError::write(path))?,
        }
        if let Some(folder) = path.parent().filter(|folder| undo_folder(folder)) {
            self.get(&Change::Folder(folder.to_owned()).key())?.map_or(Ok(()), |record| self.remove(&record))?;
        }
        self.file(path)?.map_or(Ok(()), |file| self.remove(&Change::File(Box::new(file))))
    }
}
