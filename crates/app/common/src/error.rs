//! The error type of operations: a message, a hint, an error code and an exit code.

use std::fmt;

use muster_doc::{Diagnostic, SourceMap};
use muster_types::text::NotText;
use schemars::JsonSchema;
use serde::Serialize;

use crate::code::ErrorCode;
use crate::exit::ExitStatus;

/// An error that ends a command. Only `main` prints it.
#[derive(Debug)]
pub enum Failure {
    /// Any error: the chain says what happened, the hint what to do.
    Error { error: anyhow::Error, hint: String, status: ExitStatus, cause: ErrorCode },
    /// A file has one or more mistakes.
    Rejected { sources: SourceMap, diagnostics: Vec<Diagnostic> },
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct ErrorReport<'a> {
    /// The general kind of the failure, as `docs/reference/errors.md` lists them.
    code: &'static str,
    /// The specific reason, such as `plan_changed` or `disk_full`; the same as `code` if none is known.
    cause: &'static str,
    message: String,
    /// How to fix it; may be empty.
    hint: &'a str,
    /// The exit code.
    exit: u8,
}

impl Failure {
    pub fn new(message: impl fmt::Display, hint: impl Into<String>, status: ExitStatus) -> Self {
        Self::of(anyhow::anyhow!("{message}"), hint, status)
    }

    /// The cause follows from the types in the chain of the error, or else from the exit code.
    pub fn of(error: impl Into<anyhow::Error>, hint: impl Into<String>, status: ExitStatus) -> Self {
        let error: anyhow::Error = error.into();
        let cause = ErrorCode::of_error(error.as_ref()).unwrap_or(ErrorCode::of_status(status));
        Self::Error { error, hint: hint.into(), status, cause }
    }

    /// Names the first of the problems of several nodes.
    pub fn of_nodes(first: &str, others: usize, hint: &str, status: ExitStatus) -> Self {
        match others {
            0 => Self::new(first, hint, status),
            _ => Self::new(format!("{first}; and {others} more nodes"), hint, status),
        }
    }

    /// The user has answered a question with no.
    pub fn declined(message: impl fmt::Display, hint: impl Into<String>) -> Self {
        Self::new(message, hint, ExitStatus::FAILED).because(ErrorCode::Declined)
    }

    pub fn usage(message: impl fmt::Display, hint: impl Into<String>) -> Self {
        Self::new(message, hint, ExitStatus::USAGE)
    }

    /// Sets the cause. Mistakes in a file keep theirs.
    #[must_use]
    pub fn because(mut self, code: ErrorCode) -> Self {
        if let Self::Error { cause, .. } = &mut self {
            *cause = code;
        }
        self
    }

    /// The most specific code.
    pub fn cause(&self) -> ErrorCode {
        match self {
            Self::Error { cause, .. } => *cause,
            Self::Rejected { .. } => ErrorCode::BadFile,
        }
    }

    /// The general code. The API has released its values, so new causes do not change it.
    pub fn code(&self) -> ErrorCode {
        match self.cause() {
            general @ (ErrorCode::NoCluster
            | ErrorCode::CommandFailed
            | ErrorCode::ConfirmationRequired
            | ErrorCode::Declined
            | ErrorCode::Cancelled
            | ErrorCode::Interrupted) => general,
            _ => ErrorCode::of_status(self.status()),
        }
    }

    /// What to do; may be empty.
    pub fn hint(&self) -> &str {
        match self {
            Self::Error { hint, .. } => hint,
            Self::Rejected { .. } => "",
        }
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

    /// The failure as a part of a JSON document.
    pub fn report(&self) -> ErrorReport<'_> {
        ErrorReport {
            code: self.code().as_str(),
            cause: self.cause().as_str(),
            message: match self {
                Self::Error { error, .. } => format!("{error:#}"),
                Self::Rejected { .. } => self.message(),
            },
            hint: self.hint(),
            exit: self.status().0,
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
        Self::of(error, "", ExitStatus::FAILED)
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        let status = match error.kind() {
            std::io::ErrorKind::PermissionDenied => ExitStatus::NO_PERMISSION,
            _ => ExitStatus::FAILED,
        };
        Self::of(error, "", status)
    }
}

impl From<NotText> for Failure {
    fn from(error: NotText) -> Self {
        Self::of(error, NotText::HINT, ExitStatus::BAD_FILE)
    }
}

impl From<muster_engine::EngineError> for Failure {
    fn from(error: muster_engine::EngineError) -> Self {
        let (hint, status) = (error.hint(), ExitStatus(error.exit_code()));
        Self::of(error, hint, status)
    }
}

impl From<&muster_engine::EngineError> for Failure {
    fn from(error: &muster_engine::EngineError) -> Self {
        let cause = ErrorCode::of_error(error).unwrap_or(ErrorCode::Failed);
        Self::new(muster_stdx::chain(error), error.hint(), ExitStatus(error.exit_code())).because(cause)
    }
}

impl From<muster_store::StoreError> for Failure {
    fn from(error: muster_store::StoreError) -> Self {
        let (hint, status) = match error {
            muster_store::StoreError::InUse { .. } => (muster_store::StoreError::IN_USE_HINT, ExitStatus::LOCKED),
            muster_store::StoreError::Leased { .. } => ("wait until that command has ended", ExitStatus::LOCKED),
            muster_store::StoreError::Newer { .. } => ("use the newer version of muster", ExitStatus::FAILED),
            muster_store::StoreError::Unavailable { .. } => ("", ExitStatus::UNREACHABLE),
            _ => ("check that the state folder can be written and is not full", ExitStatus::FAILED),
        };
        let hint = error.hint().unwrap_or(hint).to_owned();
        Self::of(error, hint, status)
    }
}

impl From<muster_provider::ProviderError> for Failure {
    fn from(error: muster_provider::ProviderError) -> Self {
        let status = if error.is_temporary() { ExitStatus::UNREACHABLE } else { ExitStatus::FAILED };
        let hint = error.hint.clone();
        Self::of(error, hint, status)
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
        let hint = error.hint();
        Self::of(error, hint, status)
    }
}

impl From<muster_pki::PkiError> for Failure {
    fn from(error: muster_pki::PkiError) -> Self {
        if let muster_pki::PkiError::Store(error) = error {
            return error.into();
        }
        let hint = error.hint().to_owned();
        Self::of(error, hint, ExitStatus::FAILED)
    }
}
