//! Copies files and links with their attributes, and saves them for good.

use std::path::{Path, PathBuf};

use super::content::sha256_of;
use crate::apply::steps::files::Ids;
use crate::apply::steps::safe_path::SafePath;
use crate::apply::steps::undo::{Ledger, digest};
use crate::apply::steps::{Machine, StepError, files};

/// Saves `version` as a version of `path`, and returns where.
pub(in crate::apply) fn save(machine: &Machine, path: &Path, version: &Path) -> Result<PathBuf, StepError> {
    let hash = match fs_err::read_link(version) {
        Ok(target) => digest(target.as_os_str().as_encoded_bytes()),
        Err(_) => sha256_of(version)?,
    };
    let saved = Ledger::on(machine).saved_path(path, &hash)?;
    saved.parent().map_or(Ok(()), muster_stdx::create_private_dir).map_err(StepError::write(&saved))?;
    copy(version, &saved).map(|()| saved)
}

/// Copies a file or link with its attributes, in place of any other.
pub(in crate::apply) fn copy(from: &Path, to: &Path) -> Result<(), StepError> {
    let Some(source) = SafePath::find(from)? else { return Ok(()) };
    let target = SafePath::make(to, Ids::own())?;
    let Ok(link) = fs_err::read_link(source.folder.inside(&source.name)) else { return files::copy(&source, &target) };
    files::put_link(&target, &link)
}
