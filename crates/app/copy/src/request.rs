//! What the user has asked for, and what all kinds of copy share.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;

use muster_app::code::ErrorCode;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::report::Reporter;
use muster_stdx::{FileLock, LockMode};
use muster_storage::{Access, Connector, CopyOptions, CopyRequest, ErrorKind, StorageError, StoragePath, Transfers};
use sha2::{Digest as _, Sha256};

use crate::progress::Progress;
use crate::relay::Program;

pub struct Request {
    /// As the user has written them.
    pub sources: Vec<OsString>,
    pub target: OsString,
    pub options: CopyOptions,
    pub is_background: bool,
    /// Whether the machines are hosts that `ssh` reaches, instead of nodes.
    pub has_hosts: bool,
    /// Whether questions are answered in advance.
    pub yes: bool,
    pub fanout: Option<u16>,
    pub access: Access,
    pub transfers: Transfers,
    pub program: Program,
    pub cache: PathBuf,
    pub reporter: Arc<dyn Reporter>,
}

pub(crate) struct Copy<'a> {
    pub(crate) request: &'a Request,
    pub(crate) connector: Connector,
    pub(crate) progress: Progress,
}

/// A folder for files on their way from storage systems to machines. It is removed when this is dropped.
pub(crate) struct Staging {
    pub(crate) folder: PathBuf,
    _lock: FileLock,
}

pub fn failure(error: StorageError) -> Failure {
    let status = match error.kind {
        ErrorKind::Invalid => ExitStatus::USAGE,
        ErrorKind::Denied => ExitStatus::NO_PERMISSION,
        ErrorKind::Temporary => ExitStatus::UNREACHABLE,
        _ => ExitStatus::FAILED,
    };
    let failure = Failure::new(error.message, error.hint, status);
    if error.kind == ErrorKind::Full { failure.because(ErrorCode::DiskFull) } else { failure }
}

impl<'a> Copy<'a> {
    pub(crate) fn new(request: &'a Request) -> Self {
        let program = request.program.clone();
        let connector = Connector { nodes: Some(Arc::new(program)), ..request.transfers.connector() };
        Self { request, connector, progress: Progress::default() }
    }

    pub(crate) fn open(&self, word: &str) -> Result<StoragePath, StorageError> {
        self.connector.open(word, &self.request.access)
    }

    /// Opens sources, which must have different names.
    pub(crate) fn open_all(&self, words: &[String]) -> Result<Vec<StoragePath>, StorageError> {
        let places = words.iter().map(|word| self.open(word)).collect::<Result<Vec<_>, _>>()?;
        muster_storage::plan::require_distinct(places.iter().map(|place| &place.location))?;
        Ok(places)
    }

    pub(crate) fn order(&self, sources: Vec<String>, target: String) -> CopyRequest {
        let Request { options, access, .. } = self.request;
        CopyRequest {
            sources,
            target,
            options: options.clone(),
            source_access: access.clone(),
            target_access: access.clone(),
            guest: None,
        }
    }

    /// After a kill, the same command uses the folder again.
    pub(crate) fn staging(&self) -> Result<Staging, Failure> {
        let Request { sources, target, program, cache, .. } = self.request;
        let folder = cache
            .join("copies")
            .join(hex::encode(&Sha256::digest(format!("{:?}", (sources, target, &program.options)))[..12]));
        muster_stdx::create_private_dir(&folder)?;
        let lock = FileLock::try_acquire(std::fs::File::open(&folder)?, LockMode::Exclusive).ok().flatten();
        let lock =
            lock.ok_or_else(|| Failure::new("the same copy is running already", "wait for it", ExitStatus::FAILED))?;
        Ok(Staging { folder, _lock: lock })
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        fs_err::remove_dir_all(&self.folder).ok();
    }
}
