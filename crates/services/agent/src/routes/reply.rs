//! Reads request bodies within limits, and builds responses: errors with codes, and event streams with heartbeats.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{FromRequest, Request};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::{BufMut as _, Bytes, BytesMut};
use futures_util::stream;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use muster_api::ApiError;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::node::Node;

/// Waiting events are sent together, in chunks of about this size.
const CHUNK_BYTES: usize = 16 * 1024;

/// An error response.
#[derive(Debug)]
pub(crate) struct Refusal {
    status: StatusCode,
    error: ApiError,
}

impl Refusal {
    pub(crate) fn new(status: StatusCode, code: &str, message: impl Into<String>) -> Self {
        Self { status, error: ApiError { code: code.to_owned(), message: message.into(), hint: String::new() } }
    }

    pub(crate) fn of(status: StatusCode, error: ApiError) -> Self {
        Self { status, error }
    }

    pub(crate) fn hint(mut self, hint: &str) -> Self {
        hint.clone_into(&mut self.error.hint);
        self
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        (self.status, axum::Json(self.error)).into_response()
    }
}

/// A body with a size limit.
#[derive(Debug)]
pub(crate) struct RawPayload<const BYTES_MAX: usize>(pub(crate) Bytes);

impl<S: Sync, const BYTES_MAX: usize> FromRequest<S> for RawPayload<BYTES_MAX> {
    type Rejection = Refusal;

    async fn from_request(request: Request, _: &S) -> Result<Self, Refusal> {
        let node = request.extensions().get::<Arc<Node>>().expect("the router adds the node to every request");
        let limit = node.limits.body;
        read(request.into_body(), BYTES_MAX, limit).await.map(Self)
    }
}

/// A JSON body with a size limit.
#[derive(Debug)]
pub(crate) struct Payload<T, const BYTES_MAX: usize>(pub(crate) T);

impl<S: Sync, T: DeserializeOwned, const BYTES_MAX: usize> FromRequest<S> for Payload<T, BYTES_MAX> {
    type Rejection = Refusal;

    async fn from_request(request: Request, state: &S) -> Result<Self, Refusal> {
        let RawPayload(body) = RawPayload::<BYTES_MAX>::from_request(request, state).await?;
        let read = serde_json::from_slice(&body);
        // The error message contains line and column but no content, which may contain secrets.
        read.map(Self).map_err(|error| {
            let message =
                format!("the body of the request is not valid, at line {} column {}", error.line(), error.column());
            Refusal::new(StatusCode::BAD_REQUEST, "bad_request", message)
                .hint("use the same version of muster as the node's agent")
        })
    }
}

async fn read(body: Body, bytes_max: usize, limit: Duration) -> Result<Bytes, Refusal> {
    let collected = timeout(limit, Limited::new(body, bytes_max).collect()).await;
    let collected = collected.map_err(|_| {
        Refusal::new(StatusCode::REQUEST_TIMEOUT, "body_timeout", "the body of the request did not arrive in time")
    })?;
    collected.map(http_body_util::Collected::to_bytes).map_err(|error| {
        if error.is::<LengthLimitError>() {
            let message = format!("the body of the request is longer than {bytes_max} bytes");
            return Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", message);
        }
        Refusal::new(StatusCode::BAD_REQUEST, "bad_request", "the body of the request is incomplete")
    })
}

/// Sends one JSON document per line until the sender is dropped. If the client disconnects, the receiver is dropped.
pub(crate) fn lines<T: Serialize + Send + 'static>(events: mpsc::Receiver<T>, heartbeat: Duration) -> Response {
    let chunks = stream::unfold(events, move |mut events| async move {
        let chunk = next_chunk(&mut events, heartbeat).await;
        chunk.map(|chunk| (Ok::<_, std::convert::Infallible>(chunk), events))
    });
    let headers = [(header::CONTENT_TYPE, "application/x-ndjson"), (header::CACHE_CONTROL, "no-store")];
    (headers, Body::from_stream(chunks)).into_response()
}

async fn next_chunk<T: Serialize>(events: &mut mpsc::Receiver<T>, heartbeat: Duration) -> Option<Bytes> {
    let Ok(first) = timeout(heartbeat, events.recv()).await else {
        return Some(Bytes::from_static(b"\n"));
    };
    let mut chunk = BytesMut::new();
    write_line(&mut chunk, &first?);
    while chunk.len() < CHUNK_BYTES
        && let Ok(event) = events.try_recv()
    {
        write_line(&mut chunk, &event);
    }
    Some(chunk.freeze())
}

fn write_line<T: Serialize>(chunk: &mut BytesMut, event: &T) {
    // Serialisation fails only for maps without string keys or a failing Serialize; wire types have neither.
    serde_json::to_writer((&mut *chunk).writer(), event).expect("wire types can be serialised");
    chunk.put_u8(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn events_that_wait_are_sent_together_and_silence_is_filled() {
        let (sender, mut receiver) = mpsc::channel(8);
        assert_eq!(next_chunk(&mut receiver, Duration::ZERO).await.unwrap(), "\n");
        for text in ["a", "b"] {
            sender.send(text).await.unwrap();
        }
        let long = Duration::from_mins(10);
        assert_eq!(next_chunk(&mut receiver, long).await.unwrap(), "\"a\"\n\"b\"\n");
        drop(sender);
        assert_eq!(next_chunk(&mut receiver, long).await, None);
    }
}
