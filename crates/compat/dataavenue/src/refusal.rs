//! Errors as Data Avenue reports them: a status, and one sentence of plain text.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use muster_storage::{ErrorKind, StorageError};

pub(crate) type Answer<T = Response> = Result<T, Refusal>;

pub(crate) struct Refusal(pub(crate) StatusCode, pub(crate) String);

pub(crate) fn bad_request(message: impl Into<String>) -> Refusal {
    Refusal(StatusCode::BAD_REQUEST, message.into())
}

pub(crate) fn not_found(message: impl Into<String>) -> Refusal {
    Refusal(StatusCode::NOT_FOUND, message.into())
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        (self.0, self.1).into_response()
    }
}

impl From<StorageError> for Refusal {
    fn from(error: StorageError) -> Self {
        let status = match error.kind {
            ErrorKind::NotFound => StatusCode::NOT_FOUND,
            ErrorKind::Denied => StatusCode::UNAUTHORIZED,
            ErrorKind::Invalid | ErrorKind::Exists | ErrorKind::Failed | ErrorKind::Full => StatusCode::BAD_REQUEST,
            ErrorKind::Temporary | ErrorKind::Changed | ErrorKind::Cancelled => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self(status, error.message)
    }
}

impl From<std::io::Error> for Refusal {
    fn from(error: std::io::Error) -> Self {
        tracing::warn!(%error, "a request of the Data Avenue interface has failed");
        Self(StatusCode::INTERNAL_SERVER_ERROR, format!("The server has failed: {}", error.kind()))
    }
}
