//! The client of a controller: over its Unix socket, through a tunnel to that, or over TLS.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{BoxFuture, select_ok};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HeaderValue};
use hyper::{Method, Request, Response};
use muster_api::{COMMAND_BYTES_MAX, CommandRequest, FRAME_BYTES_MAX, Frame, FrameKind};
use muster_http_api::{Connection, Pool, body, resolve_and_connect, watch_connection};
use muster_stdx::Supervisor;
use muster_types::{NodeName, Redacted};
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::connection::{Call, call_error, handshake_error, pool, start_http};
use crate::pinned::Pinned;
use crate::{EventStream, ExecStream, Limits, TransportError};

/// The address of a remote controller, and the CA of its certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ControllerAddress {
    pub host: String,
    pub port: u16,
    /// In the format of `fingerprint`.
    pub fingerprint: String,
}

/// How an operator authenticates.
#[derive(Debug, Clone)]
pub enum Proof {
    Token(Redacted<String>),
    Certificate { certificate_pem: String, key_pem: Redacted<String> },
}

/// Opens a connection to the socket that a controller has for the accounts of its host.
pub type OpenTunnel = Box<dyn Fn() -> BoxFuture<'static, Result<UnixStream, TransportError>> + Send + Sync>;

/// Clones share the idle connection that is kept for the next call.
#[derive(Clone)]
pub struct ControllerClient {
    shared: Arc<Shared>,
    pool: Pool,
}

struct Shared {
    /// The controller's name in errors.
    name: NodeName,
    endpoint: ControllerEndpoint,
    limits: Limits,
    supervisor: Supervisor,
}

enum ControllerEndpoint {
    Socket(PathBuf),
    /// The token is the name of an operator, which is needed if several share the account.
    Account {
        open: OpenTunnel,
        token: Option<Redacted<String>>,
    },
    Https {
        addresses: Vec<(String, u16)>,
        tls: Arc<ClientConfig>,
        token: Option<Redacted<String>>,
    },
}

fn name() -> NodeName {
    NodeName::new("controller").expect("letters make a name")
}

impl ControllerClient {
    /// The controller on this machine, by its socket.
    pub fn local(socket: PathBuf) -> Self {
        Self::new(ControllerEndpoint::Socket(socket))
    }

    /// A controller that knows the caller by an account of its host.
    pub fn of_account(open: OpenTunnel, operator: Option<String>) -> Self {
        Self::new(ControllerEndpoint::Account { open, token: operator.map(Redacted::new) })
    }

    pub fn remote(address: ControllerAddress, proof: Proof) -> Result<Self, TransportError> {
        Self::any_of(address, &[], proof)
    }

    /// `others` are the hosts and ports of further controllers of the same state. Each connection goes to the first that answers.
    pub fn any_of(address: ControllerAddress, others: &[(String, u16)], proof: Proof) -> Result<Self, TransportError> {
        let ControllerAddress { host, port, fingerprint } = address;
        let addresses = std::iter::once((host, port)).chain(others.iter().cloned()).collect();
        let tls = Pinned::new(Some(fingerprint)).config(Some(&proof));
        let tls = tls.map_err(|source| TransportError::Credentials { source })?;
        let token = match proof {
            Proof::Token(token) => Some(token),
            Proof::Certificate { .. } => None,
        };
        Ok(Self::new(ControllerEndpoint::Https { addresses, tls, token }))
    }

    /// The CA fingerprint of the server at this address, to be compared with the known one by the user.
    pub async fn look(host: &str, port: u16) -> Result<String, TransportError> {
        let pinned = Pinned::new(None);
        let tls = pinned.config(None).map_err(|source| TransportError::Credentials { source })?;
        let (limits, place) = (Limits::default(), format!("{host}:{port}"));
        let tcp = dial(host, port, &limits).await?;
        // The handshake fails, since nothing is trusted, but the certificate is recorded.
        let failed = handshake(tls, tcp, &limits).await.err();
        let shown = pinned.shown.lock().take();
        shown.ok_or_else(|| {
            failed.unwrap_or_else(|| TransportError::NoController { place, source: io::ErrorKind::InvalidData.into() })
        })
    }

    fn new(endpoint: ControllerEndpoint) -> Self {
        let shared = Shared { name: name(), endpoint, limits: Limits::default(), supervisor: Supervisor::new() };
        Self { shared: Arc::new(shared), pool: pool() }
    }

    /// Sends `GET` and returns the document. `operation` is for errors: `the health`.
    pub async fn get<T: DeserializeOwned>(&self, operation: &'static str, path: &str) -> Result<T, TransportError> {
        self.json(Call::get(operation, path), true).await
    }

    /// Sends `POST` and returns the document. It is never repeated automatically, since it may have taken effect.
    pub async fn post<B, T>(&self, operation: &'static str, path: &str, body: &B) -> Result<T, TransportError>
    where
        B: Serialize + ?Sized + Sync,
        T: DeserializeOwned,
    {
        self.json(Call::post(operation, path, body), false).await
    }

    /// As `post`, for requests that may arrive twice: uses the open connection, if there is one.
    pub async fn post_repeatable<B, T>(
        &self,
        operation: &'static str,
        path: &str,
        body: &B,
    ) -> Result<T, TransportError>
    where
        B: Serialize + ?Sized + Sync,
        T: DeserializeOwned,
    {
        self.json(Call::post(operation, path, body), true).await
    }

    /// Sends `DELETE` and returns the deleted object.
    pub async fn delete<T: DeserializeOwned>(&self, operation: &'static str, path: &str) -> Result<T, TransportError> {
        self.json(Call { method: Method::DELETE, ..Call::get(operation, path) }, false).await
    }

    /// A stream of documents, one per line.
    pub async fn lines<T: DeserializeOwned>(
        &self,
        method: Method,
        operation: &'static str,
        path: &str,
    ) -> Result<EventStream<T>, TransportError> {
        let call = Call { method, ..Call::get(operation, path) };
        let mut connection = self.open().await?;
        let response = self.signed(call).send(&mut connection, &self.shared.limits, &self.shared.name).await?;
        Ok(EventStream::new(&self.shared.name, operation, &self.shared.limits, response.into_body())
            .returning(self.pool.clone(), connection))
    }

    /// Lets the controller run a command line. Dropping the stream stops it.
    pub async fn command(&self, path: &str, request: &CommandRequest) -> Result<ExecStream, TransportError> {
        let (node, operation) = (&self.shared.name, "the command");
        let payload = Bytes::from(serde_json::to_vec(request).expect("wire types become JSON"));
        if payload.len() > COMMAND_BYTES_MAX {
            let (bytes, bytes_max) = (payload.len(), COMMAND_BYTES_MAX);
            return Err(TransportError::TooLarge { node: node.clone(), operation, bytes, bytes_max });
        }
        let call = Call { method: Method::POST, upgrade: Some("muster-command"), ..Call::get(operation, path) };
        let mut connection = match self.pool.take().await {
            Some(idle) => idle,
            None => self.open().await?,
        };
        let response = self.signed(call).send(&mut connection, &self.shared.limits, node).await?;
        let mut stream = ExecStream::open(node, response).await?;
        let mut rest = payload;
        while !rest.is_empty() {
            let part = rest.split_to(rest.len().min(FRAME_BYTES_MAX));
            stream.send(Frame::new(FrameKind::Request, part)).await?;
        }
        stream.send(Frame::new(FrameKind::Request, Bytes::new())).await?;
        Ok(stream)
    }

    /// Passes on the request of a browser with this client's credentials, over a connection of its own.
    pub async fn forward(&self, mut request: Request<Bytes>) -> Result<Response<Incoming>, TransportError> {
        if let Some(token) = self.token()
            && let Ok(value) = HeaderValue::try_from(format!("Bearer {}", token.expose()))
        {
            request.headers_mut().insert(AUTHORIZATION, value);
        }
        let response = self.open().await?.send(request.map(body)).await;
        response.map_err(|error| call_error(&self.shared.name, "the request", error))
    }

    async fn json<T: DeserializeOwned>(&self, call: Call, may_repeat: bool) -> Result<T, TransportError> {
        let (limits, node, call) = (&self.shared.limits, &self.shared.name, self.signed(call));
        if let Some(mut connection) = self.pool.take().await.filter(|_| may_repeat) {
            match call.json(&mut connection, limits, node).await {
                // The connection was closed meanwhile.
                Err(TransportError::Closed { .. }) => {}
                result => {
                    self.pool.put(connection);
                    return result;
                }
            }
        }
        let mut connection = self.open().await?;
        let result = call.json(&mut connection, limits, node).await;
        if result.is_ok() {
            self.pool.put(connection);
        }
        result
    }

    fn signed(&self, call: Call) -> Call {
        Call { token: self.token().cloned(), ..call }
    }

    fn token(&self) -> Option<&Redacted<String>> {
        match &self.shared.endpoint {
            ControllerEndpoint::Https { token, .. } | ControllerEndpoint::Account { token, .. } => token.as_ref(),
            ControllerEndpoint::Socket(_) => None,
        }
    }

    async fn open(&self) -> Result<Connection, TransportError> {
        let Shared { name, endpoint, limits, supervisor } = &*self.shared;
        match endpoint {
            ControllerEndpoint::Socket(path) => {
                let stream = UnixStream::connect(path).await;
                let place = path.display().to_string();
                let stream = stream.map_err(|source| TransportError::NoController { place, source })?;
                start_http(stream, name, supervisor).await
            }
            ControllerEndpoint::Account { open, .. } => start_http(open().await?, name, supervisor).await,
            ControllerEndpoint::Https { addresses, tls, .. } => {
                let mut attempts = Vec::new();
                for (host, port) in addresses {
                    attempts.push(Box::pin(connect(host, *port, Arc::clone(tls), limits)));
                }
                let tls = select_ok(attempts).await?.0;
                Box::pin(start_http(tls, name, supervisor)).await
            }
        }
    }
}

/// A frozen controller still accepts TCP connections, so only the handshake shows that one answers.
async fn connect(
    host: &str,
    port: u16,
    tls: Arc<ClientConfig>,
    limits: &Limits,
) -> Result<tokio_rustls::client::TlsStream<TcpStream>, TransportError> {
    handshake(tls, dial(host, port, limits).await?, limits).await
}

async fn dial(host: &str, port: u16, limits: &Limits) -> Result<TcpStream, TransportError> {
    let dialled = timeout(limits.connect, resolve_and_connect(host.to_owned(), port)).await;
    dialled
        .unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "no answer in time")))
        .and_then(|tcp| watch_connection(&tcp).map(|()| tcp))
        .map_err(|source| TransportError::NoController { place: format!("{host}:{port}"), source })
}

async fn handshake(
    tls: Arc<ClientConfig>,
    tcp: TcpStream,
    limits: &Limits,
) -> Result<tokio_rustls::client::TlsStream<TcpStream>, TransportError> {
    // The name is not checked, only the CA.
    let server = ServerName::try_from("controller").expect("letters make a DNS name");
    let (operation, limit) = ("the TLS handshake", limits.handshake);
    timeout(limit, TlsConnector::from(tls).connect(server, tcp))
        .await
        .map_err(|_| TransportError::Timeout { node: name(), operation, limit })?
        .map_err(|error| handshake_error(&name(), error))
}
