//! Lets a process read a state of an earlier release without changing it: the process uses a converted copy.

use std::path::PathBuf;

use muster_app::error::Failure;
use muster_app::paths::Paths;
use muster_sql::Connection;
use muster_store::{StoreError, Write};
use muster_store_sql::RECORDS;
use parking_lot::Mutex;

use super::{state_files, tables};
use crate::store::backend;
use crate::store::backup_file::{TEMPORARY, export};

const RECORDS_FILE: &str = "muster.db";

static IN_USE: Mutex<InUse> = Mutex::new(InUse::State);

enum InUse {
    State,
    Copy(PathBuf),
    /// The copy is gone. The rest of the process must not convert the state either.
    Nothing,
}

/// Deletes the copy when it is dropped. The process cannot use the state afterwards.
pub struct ConvertedCopy {
    /// Where the real conversion will keep the former state.
    pub backup: PathBuf,
    _folder: tempfile::TempDir,
}

impl ConvertedCopy {
    /// `None` if the state needs no conversion. Earlier programs may use the state meanwhile.
    pub fn open(paths: &Paths) -> Result<Option<Self>, Failure> {
        let Some(backup) = tables::pending_backup(paths)? else { return Ok(None) };
        let folder = tempfile::Builder::new().prefix(TEMPORARY).tempdir_in(&paths.state)?;
        let (records, documents) = (folder.path().join(RECORDS_FILE), muster_store_sql::documents(folder.path()));

        let stored = tables::unconverted_documents(paths)?.list()?;
        documents.commit(stored.into_iter().map(|found| Write::put(found.name, found.content)).collect())?;
        if let Some(server) = backend::server(paths)? {
            export(&server, &records, None)?;
        } else {
            state_files::import(&paths.state, &state_files::list(&paths.state)?, &documents)?;
            if paths.database().exists() {
                muster_store_sql::snapshot(&paths.database(), &records)?;
            }
        }
        tables::convert_copy(&Connection::open(&records, &RECORDS)?)?;

        *IN_USE.lock() = InUse::Copy(folder.path().to_owned());
        Ok(Some(Self { backup, _folder: folder }))
    }
}

impl Drop for ConvertedCopy {
    fn drop(&mut self) {
        *IN_USE.lock() = InUse::Nothing;
    }
}

/// The folder of the copy, if this process uses one.
pub(crate) fn folder() -> Result<Option<PathBuf>, StoreError> {
    match &*IN_USE.lock() {
        InUse::State => Ok(None),
        InUse::Copy(folder) => Ok(Some(folder.clone())),
        InUse::Nothing => Err(StoreError::Closed),
    }
}

pub(crate) fn records_file() -> Result<Option<PathBuf>, StoreError> {
    Ok(folder()?.map(|folder| folder.join(RECORDS_FILE)))
}
