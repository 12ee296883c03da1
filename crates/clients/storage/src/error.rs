//! Errors of storage systems. Their kind decides whether an operation is repeated.

use std::io;

use muster_http_api::HttpError;
use muster_stdx::chain;

pub type Result<T> = std::result::Result<T, StorageError>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request makes no sense, whatever the storage contains.
    Invalid,
    NotFound,
    Exists,
    /// The credentials are missing, wrong or not sufficient.
    Denied,
    /// The same request may succeed later.
    Temporary,
    /// The target has no space left.
    Full,
    /// The source has changed while it was read, or the server has lost an upload: the file is copied again from its start.
    Changed,
    Cancelled,
    Failed,
}

#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct StorageError {
    pub kind: ErrorKind,
    pub message: String,
    /// What to do about it; may be empty.
    pub hint: String,
    /// Whether the server has answered that it is overloaded, so that its address is right.
    pub(crate) is_busy: bool,
    /// Where `message` continues after the name that `about` has added.
    pub(crate) reason_start: usize,
}

impl StorageError {
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), hint: String::new(), is_busy: false, reason_start: 0 }
    }

    pub fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: hint.into(), ..self }
    }

    pub(crate) fn busy(self) -> Self {
        let hint = "the server is overloaded or has a fault; run the command again later";
        Self { kind: ErrorKind::Temporary, is_busy: true, ..self.hint(hint) }
    }

    /// Names the file that it concerns.
    pub(crate) fn about(self, name: &str) -> Self {
        let prefix = format!("{name}: ");
        Self { reason_start: prefix.len() + self.reason_start, message: prefix + &self.message, ..self }
    }

    /// The message without the name of its file.
    pub(crate) fn reason(&self) -> &str {
        self.message.get(self.reason_start..).unwrap_or(&self.message)
    }

    pub(crate) fn not_found() -> Self {
        Self::new(ErrorKind::NotFound, "no such file or folder")
    }

    pub(crate) fn changed() -> Self {
        Self::new(ErrorKind::Changed, "it keeps changing while it is copied").hint("copy it when nothing writes to it")
    }

    pub(crate) fn cancelled() -> Self {
        Self::new(ErrorKind::Cancelled, "the transfer was stopped")
    }

    /// Data was damaged on its way, so it is sent again.
    pub(crate) fn damaged() -> Self {
        Self::new(ErrorKind::Temporary, "the stored data has a wrong checksum or size")
    }

    /// Whether all other files of a copy would fail in the same way.
    pub(crate) fn ends_copy(&self) -> bool {
        matches!(self.kind, ErrorKind::Temporary | ErrorKind::Full | ErrorKind::Cancelled)
    }
}

/// Turns `NotFound` into `None`.
pub(crate) fn found<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

impl From<io::Error> for StorageError {
    fn from(error: io::Error) -> Self {
        let (kind, hint) = match error.kind() {
            io::ErrorKind::NotFound => (ErrorKind::NotFound, ""),
            io::ErrorKind::PermissionDenied => (ErrorKind::Denied, ""),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                (ErrorKind::Full, "make room, then run the command again")
            }
            _ => (ErrorKind::Failed, ""),
        };
        Self::new(kind, chain(&error)).hint(hint)
    }
}

impl From<HttpError> for StorageError {
    fn from(error: HttpError) -> Self {
        let kind = if error.is_temporary() { ErrorKind::Temporary } else { ErrorKind::Failed };
        Self::new(kind, chain(&error)).hint("check the address, the network, certificates and proxies")
    }
}

impl From<serde_json::Error> for StorageError {
    fn from(error: serde_json::Error) -> Self {
        Self::new(ErrorKind::Failed, format!("unexpected JSON: {error}"))
    }
}
