//! Defines the error responses of the controller's API.

use axum::Json;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use muster_api::{ApiError, COMMAND_BYTES_MAX};

const REFUSAL_BYTES_MAX: usize = 64 << 10;

/// An error with its HTTP status; the body is an `ApiError`.
#[derive(Debug, Clone)]
pub struct Problem {
    status: StatusCode,
    error: ApiError,
}

impl Problem {
    /// `code` is stable and meant for programs; message and hint are for people.
    pub fn new(status: StatusCode, code: &str, message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { status, error: ApiError { code: code.to_owned(), message: message.into(), hint: hint.into() } }
    }

    /// An internal error; the message contains the whole error chain.
    pub fn internal(error: &dyn std::error::Error) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", muster_stdx::chain(error), "see the controller's log")
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        (self.status, Json(self.error)).into_response()
    }
}

/// Converts axum's plain-text errors for invalid requests into the API's JSON errors, which clients expect.
pub(crate) async fn errors_as_json(request: Request, next: Next) -> Response {
    let response = next.run(request).await;
    let kind = response.headers().get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    if !response.status().is_client_error() || !kind.is_some_and(|kind| kind.starts_with("text/plain")) {
        return response;
    }
    let status = response.status();
    let text = axum::body::to_bytes(response.into_body(), REFUSAL_BYTES_MAX).await.unwrap_or_default();
    Problem::new(status, "bad_request", String::from_utf8_lossy(&text), "").into_response()
}

/// Refuses a request that announces too large a body, before any of it is read.
pub(crate) async fn refuse_oversized(request: Request, next: Next) -> Result<Response, Problem> {
    let length = request.headers().get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
    if let Some(length) = length.filter(|length| *length > COMMAND_BYTES_MAX) {
        let message = format!("the request has {length} bytes, but the limit is {} MiB", COMMAND_BYTES_MAX >> 20);
        return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", message, "send it in several parts"));
    }
    Ok(next.run(request).await)
}
