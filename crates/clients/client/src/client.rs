//! Sends requests to a controller, and follows its operations.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper::{Method, StatusCode};
use hyper_util::rt::TokioIo;
use muster_api::{Health, StatusDocument};
use muster_task::{
    ItemPage, ItemView, Progress, RerunRequest, RerunResult, TaskId, TaskSet, TaskSpec, TaskView, Tasks,
};
use muster_types::ClusterName;
use rustls_pki_types::ServerName;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::operation::{Answer, EventPage, Operation, OperationEvent, OperationList};
use crate::request::{Options, Request};
use crate::{Credentials, Endpoint, Error, tls};

/// Longer than the controller lets any request wait.
const TIMEOUT: Duration = Duration::from_mins(2);
/// Until the next of several addresses is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const WAIT_MS: u32 = 20_000;
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// Requests that can be repeated are sent this often, a second apart, which outlasts a restart of the controller.
const TRIES_MAX: u32 = 30;

/// Cheap to clone. Each request has its own connection.
#[derive(Clone)]
pub struct Client {
    endpoint: Arc<Endpoint>,
    tls: Option<TlsConnector>,
    /// The number of the address that has answered last.
    preferred: Arc<AtomicUsize>,
}

#[derive(Serialize)]
struct Body<'a, R> {
    #[serde(flatten)]
    request: &'a R,
    #[serde(flatten)]
    options: &'a Options,
}

impl Client {
    /// Does not connect yet.
    pub fn new(endpoint: Endpoint) -> Result<Self, Error> {
        let tls = match &endpoint {
            Endpoint::Https { fingerprint, credentials, .. } => {
                Some(Arc::new(tls::config(fingerprint, credentials)?).into())
            }
            Endpoint::Socket(_) => None,
        };
        Ok(Self { endpoint: Arc::new(endpoint), tls, preferred: Arc::default() })
    }

    /// Starts an operation, waits for its success, and returns its result.
    pub async fn run<R: Request>(&self, request: &R, options: &Options) -> Result<R::Output, Error> {
        let key = hex::encode(rand::random::<[u8; 16]>());
        let Operation { id, .. } = self.start(request, options, &key).await?;
        match self.follow(&id, 0, |_| {}).await?.error {
            Some(error) if error.code != "command_failed" => Err(Error::Operation { id, error: Box::new(error) }),
            // The exit codes of commands on nodes are part of the result.
            _ => self.result(&id).await,
        }
    }

    /// Starts an operation, unless this caller has used the key before: then it returns the operation of that request.
    pub async fn start<R: Request>(&self, request: &R, options: &Options, key: &str) -> Result<Operation, Error> {
        let path = format!("/api/v1/operations/{}", R::KIND);
        self.send(Method::POST, &path, json(&Body { request, options }), Some(key)).await
    }

    /// Passes on the events after the one with the number `after`, until the operation has ended or asks a question.
    pub async fn follow(
        &self,
        id: &str,
        mut after: u32,
        mut on_event: impl FnMut(&OperationEvent),
    ) -> Result<Operation, Error> {
        let mut tries = 1;
        loop {
            let page = self.get(&format!("/api/v1/operations/{id}/events?after={after}&wait_ms={WAIT_MS}")).await;
            let EventPage { operation, events } = match page {
                Err(Error::Unreachable { .. }) if tries < TRIES_MAX => {
                    tries += 1;
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    continue;
                }
                page => page?,
            };
            tries = 1;
            events.iter().for_each(&mut on_event);
            match events.last() {
                Some(last) => after = last.number,
                None if operation.state.has_ended() || operation.question.is_some() => return Ok(operation),
                None => {}
            }
        }
    }

    /// The result of an operation that has ended, such as `Request::Output`. It is `null` if the operation has none.
    pub async fn result<T: DeserializeOwned>(&self, id: &str) -> Result<T, Error> {
        let path = format!("/api/v1/operations/{id}/result");
        let mut parts: Map<String, Value> = self.get(&path).await?;
        let files = parts.remove("files");
        let mut document = parts.into_iter().next().map(|(_, document)| document).unwrap_or_default();
        if let Some((document, files)) = document.as_object_mut().zip(files) {
            document.insert("files".to_owned(), files);
        }
        serde_json::from_value(document).map_err(|source| Error::Format { path, source })
    }

    pub async fn operation(&self, id: &str) -> Result<Operation, Error> {
        self.get(&format!("/api/v1/operations/{id}")).await
    }

    /// The newest hundred.
    pub async fn operations(&self) -> Result<Vec<Operation>, Error> {
        Ok(self.get::<OperationList>("/api/v1/operations").await?.operations)
    }

    pub async fn answer(&self, id: &str, answer: Answer) -> Result<Operation, Error> {
        self.post(&format!("/api/v1/operations/{id}/answer"), &answer).await
    }

    /// Asks an operation to stop after its current steps; the second time, at once.
    pub async fn cancel(&self, id: &str) -> Result<Operation, Error> {
        self.send(Method::POST, &format!("/api/v1/operations/{id}/cancel"), Bytes::new(), None).await
    }

    pub async fn health(&self) -> Result<Health, Error> {
        self.get("/api/v1/health").await
    }

    pub async fn status(&self, cluster: &ClusterName) -> Result<StatusDocument, Error> {
        self.get(&format!("/api/v1/clusters/{cluster}")).await
    }

    /// All tasks are accepted, or none. A key that was used before returns the tasks of that request.
    pub async fn submit(&self, tasks: &[TaskSpec], key: &str) -> Result<TaskSet, Error> {
        Ok(self.send::<Tasks>(Method::POST, "/api/v1/tasks", json(&tasks), Some(key)).await?.ids)
    }

    pub async fn task(&self, id: TaskId) -> Result<TaskView, Error> {
        self.get(&format!("/api/v1/tasks/{id}")).await
    }

    /// All items of an array, with their values and outcomes.
    pub async fn task_items(&self, id: TaskId) -> Result<Vec<ItemView>, Error> {
        let mut items = Vec::new();
        let mut next = Some(0);
        while let Some(from) = next {
            let page: ItemPage = self.get(&format!("/api/v1/tasks/{id}/items?from={from}&limit=5000")).await?;
            items.extend(page.items);
            next = page.next;
        }
        Ok(items)
    }

    pub async fn rerun(&self, request: &RerunRequest) -> Result<RerunResult, Error> {
        self.send(Method::POST, "/api/v1/tasks/rerun", json(request), None).await
    }

    /// Waits until all these tasks have ended.
    pub async fn wait_for_tasks(&self, ids: &TaskSet) -> Result<Progress, Error> {
        loop {
            let progress: Progress = self.get(&format!("/api/v1/tasks/{ids}/progress?wait_ms={WAIT_MS}")).await?;
            if progress.over >= progress.tasks {
                return Ok(progress);
            }
        }
    }

    /// Any route that returns JSON.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        self.send(Method::GET, path, Bytes::new(), None).await
    }

    /// Any route that takes and returns JSON.
    pub async fn post<T: DeserializeOwned>(&self, path: &str, body: &(impl Serialize + Sync)) -> Result<T, Error> {
        self.send(Method::POST, path, json(body), None).await
    }

    async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        key: Option<&str>,
    ) -> Result<T, Error> {
        let mut request = hyper::Request::builder().method(method).uri(path).header(HOST, "localhost");
        request = request.header(CONTENT_TYPE, "application/json");
        if let Endpoint::Https { credentials: Credentials::Token(token), .. } = &*self.endpoint {
            request = request.header(AUTHORIZATION, format!("Bearer {}", token.expose().trim()));
        }
        if let Some(key) = key {
            request = request.header("idempotency-key", key);
        }
        let request = request.body(Full::new(body)).map_err(|error| Error::Settings { message: error.to_string() })?;
        let answer = tokio::time::timeout(TIMEOUT, Box::pin(self.connect_and_send(request))).await;
        let (status, body) = answer
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            .map_err(|source| Error::Unreachable { address: self.endpoint.to_string(), source })?;
        let format = |source| Error::Format { path: path.to_owned(), source };
        if status.is_success() {
            return serde_json::from_slice(&body).map_err(format);
        }
        Err(Error::Refused { status: status.as_u16(), error: serde_json::from_slice(&body).map_err(format)? })
    }

    async fn connect_and_send(&self, request: hyper::Request<Full<Bytes>>) -> io::Result<(StatusCode, Bytes)> {
        match (&*self.endpoint, &self.tls) {
            (Endpoint::Https { host, port, others, .. }, Some(tls)) => {
                let others = others.iter().map(|(host, port)| (host.as_str(), *port));
                let addresses: Vec<_> = std::iter::once((host.as_str(), *port)).chain(others).collect();
                exchange(self.connect(&addresses, tls).await?, request).await
            }
            #[cfg(unix)]
            (Endpoint::Socket(path), _) => exchange(tokio::net::UnixStream::connect(path).await?, request).await,
            _ => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// A frozen controller still accepts TCP connections, so only the handshake shows that one answers.
    async fn connect(&self, addresses: &[(&str, u16)], tls: &TlsConnector) -> io::Result<TlsStream<TcpStream>> {
        let limit = if addresses.len() > 1 { CONNECT_TIMEOUT } else { TIMEOUT };
        let (first, mut result) = (self.preferred.load(Ordering::Relaxed), Err(io::ErrorKind::NotFound.into()));
        for number in (first..addresses.len()).chain(0..first) {
            let attempt = async {
                let tcp = TcpStream::connect(addresses[number]).await?;
                tcp.set_nodelay(true)?;
                tls.connect(ServerName::try_from("controller").expect("letters make a name"), tcp).await
            };
            result = tokio::time::timeout(limit, attempt).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            if result.is_ok() {
                self.preferred.store(number, Ordering::Relaxed);
                break;
            }
        }
        result
    }
}

fn json(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("requests have only text as keys").into()
}

#[expect(clippy::disallowed_methods, reason = "muster-http-api has code for Linux")]
async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: hyper::Request<Full<Bytes>>,
) -> io::Result<(StatusCode, Bytes)> {
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(io::Error::other)?;
    let answer = async move {
        let (head, body) = sender.send_request(request).await.map_err(io::Error::other)?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(io::Error::other)?;
        Ok((head.status, body.to_bytes()))
    };
    // The connection ends when the sender is dropped, and its errors reach the request.
    tokio::join!(answer, connection).0
}
