//! Explains errors of the databases to the user.

use std::io;
use std::sync::Arc;

use muster_store::StoreError;
use rusqlite::ErrorCode;
use rusqlite::ffi::SQLITE_IOERR_SHMSIZE;

#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Sqlite(Arc<Cause>),
    #[error("the database {location} is unavailable: {reason}")]
    Unavailable { location: String, reason: String },
    #[error("it is unknown whether the database {location} has stored the change: {reason}")]
    UnknownOutcome { location: String, reason: String },
    #[error("the database {location} has refused a statement: {reason}")]
    Refused { location: String, reason: String },
    /// The user has to change a setting.
    #[error("{message}")]
    Unusable { message: String, hint: String },
    #[error("another controller has taken over")]
    Deposed,
    #[error("an earlier error has ended the transaction")]
    Aborted,
    #[error("the database is damaged: column {0} has an unexpected value")]
    Column(usize),
    #[error("the database is damaged: a row is missing")]
    NoRow,
    #[error("the database is damaged: a value cannot be decrypted")]
    Undecryptable,
}

impl Error {
    pub fn unusable(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::Unusable { message: message.into(), hint: hint.into() }
    }

    /// `operation` completes "cannot … in the state".
    pub fn during(self, operation: &'static str) -> StoreError {
        match self {
            Self::Unusable { message, hint } => StoreError::Unusable { message, hint },
            Self::Unavailable { .. } | Self::UnknownOutcome { .. } | Self::Refused { .. } | Self::Deposed => {
                StoreError::Unavailable { operation, source: Box::new(self) }
            }
            _ => StoreError::Io { operation, source: Box::new(self) },
        }
    }
}

impl From<rusqlite::Error> for Error {
    fn from(error: rusqlite::Error) -> Self {
        Self::Sqlite(Arc::new(Cause::of(error)))
    }
}

impl From<Error> for StoreError {
    fn from(error: Error) -> Self {
        error.during("access data")
    }
}

/// The message for a file that cannot be trusted.
pub const DAMAGED: &str = "the file is damaged or is not a state file of muster; restore it from a copy, or move \
                                  it away to start with an empty state";

/// Why the file could not be used, and what to do; `SQLite`'s own message follows as the source.
#[derive(Debug, thiserror::Error)]
pub enum Cause {
    #[error("{DAMAGED}")]
    Damaged(#[source] rusqlite::Error),
    #[error("the disk is full; free some space and run the command again")]
    Full(#[source] io::Error),
    #[error("another process kept the state locked for too long; wait for it to end and run the command again")]
    Busy(#[source] rusqlite::Error),
    #[error("the file cannot be read and written here; check its owner and that its disk is not read-only")]
    Access(#[source] rusqlite::Error),
    #[error("the database failed")]
    Other(#[source] rusqlite::Error),
}

impl Cause {
    pub fn of(error: rusqlite::Error) -> Self {
        // Without any free block, opening fails already, because the index of the write-ahead log cannot grow.
        let cannot_grow = error.sqlite_error().is_some_and(|error| error.extended_code == SQLITE_IOERR_SHMSIZE);
        let code = if cannot_grow { Some(ErrorCode::DiskFull) } else { error.sqlite_error_code() };
        match code {
            Some(ErrorCode::NotADatabase | ErrorCode::DatabaseCorrupt) => Self::Damaged(error),
            // Callers that do not know SQLite recognise a full disk by this kind.
            Some(ErrorCode::DiskFull) => Self::Full(io::Error::new(io::ErrorKind::StorageFull, error)),
            Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked) => Self::Busy(error),
            Some(ErrorCode::CannotOpen | ErrorCode::ReadOnly | ErrorCode::PermissionDenied) => Self::Access(error),
            _ => Self::Other(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use rusqlite::ffi;

    use super::*;

    #[test]
    fn a_full_disk_is_recognised_when_writing_and_when_opening() {
        for (code, is_full) in [(ffi::SQLITE_FULL, true), (SQLITE_IOERR_SHMSIZE, true), (ffi::SQLITE_IOERR_READ, false)]
        {
            let cause = Cause::of(rusqlite::Error::SqliteFailure(ffi::Error::new(code), None));
            assert_eq!(matches!(cause, Cause::Full(_)), is_full, "{code}");
        }
    }
}
