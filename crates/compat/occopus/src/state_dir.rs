//! The documents of the Occopus commands, with a lock for changes.

use std::path::{Path, PathBuf};

use muster_app::error::Failure;
use muster_app::paths::Paths;
use muster_cluster::store::migrations::tables;
use muster_stdx::{FileLock, LockMode};
use muster_store::Documents;

/// The documents, and a folder for the lock.
#[derive(Debug, Clone)]
pub(crate) struct OccopusDir {
    folder: PathBuf,
    pub(crate) documents: Documents,
}

impl OccopusDir {
    pub(crate) fn at(paths: &Paths) -> Self {
        Self { folder: paths.state.join("occopus"), documents: tables::documents(paths).at("occopus") }
    }

    #[cfg(test)]
    pub(crate) fn in_folder(folder: &Path) -> Self {
        Self { folder: folder.to_owned(), documents: Documents::in_memory() }
    }

    /// Must be held while changing documents, since the list in the home folder changes with them.
    pub(crate) fn lock(&self) -> Result<FileLock, Failure> {
        muster_stdx::create_private_dir(&self.folder)?;
        lock(&self.folder)
    }
}

/// Locks a folder.
pub(crate) fn lock(folder: &Path) -> Result<FileLock, Failure> {
    Ok(FileLock::acquire(fs_err::File::open(folder)?, LockMode::Exclusive)?)
}
