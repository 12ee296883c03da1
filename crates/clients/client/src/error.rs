//! The errors of the client.

use std::io;

use muster_api::ApiError;

use crate::operation::OperationError;

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("{message}")]
    Settings { message: String },
    /// A request that was sent may have taken effect.
    #[error("cannot reach the controller at {address}")]
    Unreachable {
        address: String,
        #[source]
        source: io::Error,
    },
    #[error("the answer to {path} has an unknown format")]
    Format {
        path: String,
        #[source]
        source: serde_json::Error,
    },
    #[error("{}", error.message)]
    Refused { status: u16, error: ApiError },
    /// An operation has ended without success. It may still have a result.
    #[error("{}", error.message)]
    Operation { id: String, error: Box<OperationError> },
}

impl Error {
    /// Stable, and meant for programs.
    pub fn code(&self) -> &str {
        match self {
            Self::Settings { .. } => "settings",
            Self::Unreachable { .. } => "no_controller",
            Self::Format { .. } => "format",
            Self::Refused { error, .. } => &error.code,
            Self::Operation { error, .. } => &error.code,
        }
    }

    /// The specific reason, such as `plan_changed` or `disk_full`; the same as [`Self::code`] if none is known.
    pub fn cause_code(&self) -> &str {
        match self {
            Self::Operation { error, .. } => error.cause.as_deref().unwrap_or(&error.code),
            _ => self.code(),
        }
    }

    /// What to do; may be empty.
    pub fn hint(&self) -> &str {
        match self {
            Self::Settings { .. } => "`muster context ls` lists the known controllers",
            Self::Unreachable { .. } => "check that `muster serve` is running, and its address and fingerprint",
            Self::Format { .. } => "use the client of the controller's version",
            Self::Refused { error, .. } => &error.hint,
            Self::Operation { error, .. } => &error.hint,
        }
    }
}
