//! Deletes files and links that a document declares absent, so that they can be brought back.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::change::{Change, LinkValue};
use super::files::{FILE_BYTES_MAX, Found, link_value};
use super::items::copies;
use super::ledger::Ledger;
use crate::apply::steps::StepError;
use crate::apply::steps::files::{self, Ids};
use crate::apply::steps::safe_path::SafePath;

/// Whether a file or link is at the path. Fails for anything else, and for a file that is too large for a backup.
pub(in crate::apply) fn is_present(path: &Path) -> Result<bool, StepError> {
    Ok(find(path)?.is_some())
}

fn find(path: &Path) -> Result<Option<(SafePath, Metadata)>, StepError> {
    let Some(spot) = SafePath::find(path)? else { return Ok(None) };
    let found = match fs_err::symlink_metadata(spot.folder.inside(&spot.name)) {
        Ok(found) if found.is_symlink() => Some(found),
        _ => spot.found()?,
    };
    if found.as_ref().is_some_and(|found| found.len() > FILE_BYTES_MAX) {
        return Err(StepError::Large { path: path.to_owned(), limit: FILE_BYTES_MAX });
    }
    Ok(found.map(|found| (spot, found)))
}

/// Copies a file or link with its attributes to a path where nothing is.
fn copy(from: &Path, to: &SafePath) -> Result<(), StepError> {
    let Some((source, found)) = find(from)? else { return Ok(()) };
    if !found.is_symlink() {
        return files::copy(&source, to);
    }
    let target = fs_err::read_link(source.folder.inside(&source.name)).map_err(StepError::read(from))?;
    to.folder
        .link(&target, &to.name)
        .and_then(|()| std::os::unix::fs::lchown(to.folder.inside(&to.name), Some(found.uid()), Some(found.gid())))
        .map_err(StepError::write(to.path()))
}

impl Ledger<'_> {
    fn backup_of_deleted(&self, path: &Path) -> PathBuf {
        self.backup_path(&Change::Deleted(path.to_owned()).key())
    }

    /// Returns whether anything was there. What the cluster itself has written goes to `copies`, and never returns.
    pub(crate) fn delete(&self, path: &Path, copies: &Path) -> Result<bool, StepError> {
        let Some((spot, metadata)) = find(path)? else { return Ok(false) };
        if metadata.is_file()
            && let Some((file, found)) = self.file(path)?.zip(Found::at(path)?)
        {
            copies::keep(copies, path, &found.content)
                .and_then(|()| copies::trim(copies))
                .map_err(StepError::write(copies))?;
            if self.undo_file(&file, false)?.is_none() {
                self.remove(&Change::File(Box::new(file)))?;
            }
        }
        if !is_present(path)? {
            return Ok(true);
        }

        self.put(Change::Deleted(path.to_owned()))?;
        let backup = self.backup_of_deleted(path);
        if !is_present(&backup)? {
            copy(path, &SafePath::make(&backup, Ids::own())?)?;
            fs_err::File::open(&self.folder).and_then(|folder| folder.sync_all()).map_err(StepError::write(&backup))?;
        } else if content(path)? != content(&backup)? {
            // It has been created again. The first version is the one that returns.
            self.save_edited(path, &content(path)?)?;
        }

        match spot.folder.remove(&spot.name) {
            // Another node may share the folder.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
            result => result.map(|()| true).map_err(StepError::write(path)),
        }
    }

    pub(super) fn can_bring_back(&self, path: &Path) -> Result<bool, StepError> {
        Ok(is_present(&self.backup_of_deleted(path))? && fs_err::symlink_metadata(path).is_err())
    }

    /// If the file cannot return, its backup is saved for good, and the result says where.
    pub(super) fn bring_back(&self, path: &Path) -> Result<Option<String>, StepError> {
        let backup = self.backup_of_deleted(path);
        if self.can_bring_back(path)?
            && let Ok(Some(spot)) = SafePath::find(path)
        {
            return copy(&backup, &spot).map(|()| None);
        }
        self.save_deleted(path)
    }

    /// Saves the backup for good unless the file has that content, and says where.
    pub(super) fn save_deleted(&self, path: &Path) -> Result<Option<String>, StepError> {
        let backup = self.backup_of_deleted(path);
        let deleted = content(&backup)?;
        if !is_present(&backup)? || content(path).is_ok_and(|current| current == deleted) {
            return Ok(None);
        }
        Ok(Some(format!("the version that the cluster has deleted is {}", self.save(path, &deleted)?.display())))
    }
}

/// The content of a file, or the target of a link.
fn content(path: &Path) -> Result<Vec<u8>, StepError> {
    Ok(match link_value(path)? {
        LinkValue::Missing => Vec::new(),
        LinkValue::Link(target) => target.into_os_string().into_encoded_bytes(),
        LinkValue::File(content) => content,
    })
}
