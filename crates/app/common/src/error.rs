//! The error type of operations: a message, a hint and an exit code.

use std::fmt;

use muster_doc::{Diagnostic, SourceMap};

use crate::exit::ExitStatus;

/// An error that ends a command. Only `main` prints it.
#[derive(Debug)]
pub enum Failure {
    /// Any error: the chain says what happened, the hint what to do.
    Error { error: anyhow::Error, hint: String, status: ExitStatus },
    /// A file has one or more mistakes.
    Rejected { sources: SourceMap, diagnostics: Vec<Diagnostic> },
}

impl Failure {
    pub fn new(message: impl fmt::Display, hint: impl Into<String>, status: ExitStatus) -> Self {
        Self::Error { error: anyhow::anyhow!("{message}"), hint: hint.into(), status }
    }

    pub fn usage(message: impl fmt::Display, hint: impl Into<String>) -> Self {
        Self::new(message, hint, ExitStatus::USAGE)
    }

    /// The whole error on one line.
    pub fn message(&self) -> String {
        match self {
            Self::Error { error, .. } => muster_stdx::chain(error.as_ref()),
            Self::Rejected { diagnostics, sources } => {
                diagnostics.iter().map(|found| found.explained(sources)).collect::<Vec<_>>().join("; ")
            }
        }
    }

    pub fn status(&self) -> ExitStatus {
        match self {
            Self::Error { status, .. } => *status,
            Self::Rejected { .. } => ExitStatus::BAD_FILE,
        }
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self::Error { error, hint: String::new(), status: ExitStatus::FAILED }
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        let status = match error.kind() {
            std::io::ErrorKind::PermissionDenied => ExitStatus::NO_PERMISSION,
            _ => ExitStatus::FAILED,
        };
        Self::Error { error: error.into(), hint: String::new(), status }
    }
}

impl From<muster_engine::EngineError> for Failure {
    fn from(error: muster_engine::EngineError) -> Self {
        let (hint, status) = (error.hint(), ExitStatus(error.exit_code()));
        Self::Error { error: error.into(), hint, status }
    }
}

impl From<muster_store::StoreError> for Failure {
    fn from(error: muster_store::StoreError) -> Self {
        let (hint, status) = match error {
            muster_store::StoreError::UsedByOlder { .. } => (
                "let commands finish, and restart `muster serve` with this version; nodes keep running",
                ExitStatus::LOCKED,
            ),
            muster_store::StoreError::Leased { .. } => ("wait until that command has ended", ExitStatus::LOCKED),
            muster_store::StoreError::Newer { .. } => ("use the newer version of muster", ExitStatus::FAILED),
            muster_store::StoreError::Unavailable { .. } => ("", ExitStatus::UNREACHABLE),
            _ => ("check that the state folder can be written and is not full", ExitStatus::FAILED),
        };
        let hint = error.hint().unwrap_or(hint).to_owned();
        Self::Error { error: error.into(), hint, status }
    }
}

impl From<muster_provider::ProviderError> for Failure {
    fn from(error: muster_provider::ProviderError) -> Self {
        let status = if error.is_temporary() { ExitStatus::UNREACHABLE } else { ExitStatus::FAILED };
        let hint = error.hint.clone();
        Self::Error { error: error.into(), hint, status }
    }
}

impl From<muster_pki::named::CaError> for Failure {
    fn from(error: muster_pki::named::CaError) -> Self {
        use muster_pki::named::CaError;
        let status = match error {
            CaError::Store(error) => return error.into(),
            CaError::Invalid { .. } | CaError::PasswordNeeded => ExitStatus::USAGE,
            _ => ExitStatus::FAILED,
        };
        Self::Error { hint: error.hint(), error: error.into(), status }
    }
}

impl From<muster_pki::PkiError> for Failure {
    fn from(error: muster_pki::PkiError) -> Self {
        let hint = "the cluster's keys are in `clusters/NAME/pki` of the state folder";
        Self::Error { error: error.into(), hint: hint.to_owned(), status: ExitStatus::FAILED }
    }
}
