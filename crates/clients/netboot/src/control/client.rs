//! Calls the control routes of a boot service.

use std::io;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use http_body_util::{BodyExt as _, Limited, StreamBody};
use hyper::body::Frame;
use hyper::{Method, Request, header};
use muster_api::ApiError;
use muster_http_api::{Body, Connection, body};
use muster_stdx::percent_encode;
use serde::de::DeserializeOwned;
use tokio_util::io::ReaderStream;

use super::{CONFIG, EXTENSION, FILE, FILES, HOLD, REMOVE_UNUSED, SEALED, STATUS, WAIT_MAX};
use crate::{BootConfig, BootError, BootStatus, Mac, StoredFile};

const TIMEOUT: Duration = Duration::from_mins(1);
/// Calls that move or hash images.
const LONG_TIMEOUT: Duration = Duration::from_hours(2);
const ANSWER_BYTES_MAX: usize = 256 << 20;

/// After `BootError::Connection`, or a call that was dropped, make a new one.
pub struct BootClient {
    connection: Connection,
}

impl BootClient {
    pub fn new(connection: Connection) -> Self {
        Self { connection }
    }

    pub async fn apply(&mut self, config: &BootConfig) -> Result<(), BootError> {
        let json = serde_json::to_vec(config).map_err(io::Error::from)?;
        self.call(Method::POST, CONFIG, body(json.into()), TIMEOUT).await
    }

    /// Keeps an order open until this call is dropped, or the connection fails.
    pub async fn hold(&mut self, order: &str) -> BootError {
        let path = format!("{HOLD}?order={}", percent_encode(order));
        loop {
            if let Err(error) = self.call::<()>(Method::POST, &path, body(Bytes::new()), TIMEOUT).await {
                return error;
            }
        }
    }

    /// Also serves the machines and the discovery of this configuration, as long as the order is held.
    pub async fn extend(&mut self, order: &str, config: &BootConfig) -> Result<(), BootError> {
        let json = serde_json::to_vec(&(order, config)).map_err(io::Error::from)?;
        self.call(Method::POST, EXTENSION, body(json.into()), TIMEOUT).await
    }

    /// What a machine has stored, in hexadecimal.
    pub async fn sealed(&mut self, mac: Mac) -> Result<String, BootError> {
        self.call(Method::GET, &format!("{SEALED}?mac={mac}"), body(Bytes::new()), TIMEOUT).await
    }

    pub async fn clear(&mut self) -> Result<(), BootError> {
        self.call(Method::POST, CONFIG, body(Bytes::from_static(b"null")), TIMEOUT).await
    }

    /// The service keeps the file only if it has this SHA-256, in hexadecimal.
    pub async fn put_file(&mut self, name: &str, sha256: &str, path: &Path) -> Result<(), BootError> {
        let chunks = ReaderStream::with_capacity(fs_err::tokio::File::open(path).await?, 256 << 10);
        self.put_body(name, sha256, StreamBody::new(chunks.map_ok(Frame::data)).boxed_unsync()).await
    }

    pub async fn put_body(&mut self, name: &str, sha256: &str, content: Body) -> Result<(), BootError> {
        let path = format!("{FILE}?name={}&sha256={}", percent_encode(name), percent_encode(sha256));
        self.call(Method::POST, &path, content, LONG_TIMEOUT).await
    }

    pub async fn files(&mut self) -> Result<Vec<StoredFile>, BootError> {
        self.call(Method::GET, FILES, body(Bytes::new()), LONG_TIMEOUT).await
    }

    pub async fn remove_unused_files(&mut self) -> Result<Vec<String>, BootError> {
        self.call(Method::POST, REMOVE_UNUSED, body(Bytes::new()), TIMEOUT).await
    }

    pub async fn status(&mut self) -> Result<BootStatus, BootError> {
        self.call(Method::GET, STATUS, body(Bytes::new()), TIMEOUT).await
    }

    /// Returns as soon as the status has another counter than this, or after the limit, which is at most a minute.
    pub async fn status_after(&mut self, counter: u64, limit: Duration) -> Result<BootStatus, BootError> {
        let limit = limit.min(WAIT_MAX);
        let path = format!("{STATUS}?after={counter}&wait_ms={}", limit.as_millis());
        self.call(Method::GET, &path, body(Bytes::new()), limit + TIMEOUT).await
    }

    async fn call<T: DeserializeOwned>(
        &mut self,
        method: Method,
        path: &str,
        content: Body,
        limit: Duration,
    ) -> Result<T, BootError> {
        let broken = |source| BootError::Connection { source };
        let exchange = async {
            let request = Request::builder().method(method).uri(path).header(header::HOST, "muster").body(content)?;
            let (head, answer) = self.connection.send(request).await?.into_parts();
            Ok((head.status, Limited::new(answer, ANSWER_BYTES_MAX).collect().await?.to_bytes()))
        };
        let (status, answer) =
            tokio::time::timeout(limit, exchange).await.map_err(|late| broken(late.into()))?.map_err(broken)?;
        if status.is_success() {
            return serde_json::from_slice(&answer).map_err(|error| broken(error.into()));
        }
        Err(match serde_json::from_slice(&answer) {
            Ok(ApiError { code, message, hint }) => {
                BootError::Remote { code, message, hint: Some(hint).filter(|hint| !hint.is_empty()) }
            }
            Err(_) => BootError::Remote {
                code: "internal".to_owned(),
                message: format!("the boot service has answered {status}"),
                hint: Some("use the same version of muster on both machines".to_owned()),
            },
        })
    }
}
