//! A connection to an agent, and the requests on it.

use std::error::Error as _;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::{Method, Request, Response, StatusCode, header};
use muster_api::{AgentRoute, ApiError, GENERATION_HEADER, upgrade};
use muster_http_api::{Body, Connection, Duplex, Pool, body, watch_connection};
use muster_provider::Dialer;
use muster_stdx::Supervisor;
use muster_types::{NodeName, Redacted};
use rustls::{AlertDescription, CertificateError};
use rustls_pki_types::CertificateDer;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::client::AgentEndpoint;
use crate::error::HandshakeFailure;
use crate::renewal::Renewer;
use crate::ticket::Tickets;
use crate::tls::{ClientTls, SelfSigned, Trust, server_name};
use crate::{Limits, TransportError};

/// Largest error response of an agent.
const ERROR_BYTES_MAX: usize = 64 * 1024;

/// For a log-in to a cloud's API and a list of its machines.
const LOOK_UP_TIMEOUT: Duration = Duration::from_mins(1);

/// State shared by all connections of an owner to a cluster.
pub(crate) struct Shared {
    pub(crate) tls: ClientTls,
    pub(crate) dialer: Arc<dyn Dialer>,
    pub(crate) limits: Limits,
    pub(crate) supervisor: Supervisor,
    /// The generation under which the owner gives orders; 0 if unknown.
    pub(crate) generation: AtomicU64,
    pub(crate) tickets: Tickets,
    pub(crate) renewer: OnceLock<Renewer>,
}

impl Shared {
    pub(crate) async fn dial(&self, endpoint: &AgentEndpoint) -> Result<TcpStream, TransportError> {
        let (node, address) = (&endpoint.node, endpoint.address);
        let dialled = match timeout(LOOK_UP_TIMEOUT, self.dialer.look_up(address.ip())).await {
            Ok(Ok(())) => {
                let limit = self.limits.connect + self.dialer.connect_overhead(address.ip());
                timeout(limit, self.dialer.connect(address)).await
            }
            Ok(Err(error)) => Ok(Err(error)),
            Err(_) => Ok(Err(io::Error::new(io::ErrorKind::TimedOut, "its provider did not list it in time"))),
        };
        dialled
            .unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "no answer in time")))
            .and_then(|tcp| watch_connection(&tcp).map(|()| tcp))
            .map_err(|source| TransportError::Dial { node: node.clone(), address, source })
    }
}

/// A request. All of them except exec may be repeated: the agent joins or repeats the operation.
pub(crate) struct Call {
    pub(crate) operation: &'static str,
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) body: Bytes,
    /// The protocol to upgrade to.
    pub(crate) upgrade: Option<&'static str>,
    /// The token of clients without a certificate.
    pub(crate) token: Option<Redacted<String>>,
    /// The generation of an order; 0 to omit it.
    pub(crate) generation: u64,
    /// Whether the caller limits the time until the answer begins.
    pub(crate) is_slow: bool,
}

impl Call {
    pub(crate) fn get(operation: &'static str, path: impl Into<String>) -> Self {
        let (path, body) = (path.into(), Bytes::new());
        Self { operation, method: Method::GET, path, body, upgrade: None, token: None, generation: 0, is_slow: false }
    }

    pub(crate) fn post<T: Serialize + ?Sized>(operation: &'static str, path: &str, body: &T) -> Self {
        // Only non-string keys or a failing Serialize could cause an error, and wire types have neither.
        let body = serde_json::to_vec(body).expect("wire types become JSON").into();
        let path = path.to_owned();
        Self { operation, method: Method::POST, path, body, upgrade: None, token: None, generation: 0, is_slow: false }
    }

    pub(crate) fn of<Q: Serialize + ?Sized, R>(route: &AgentRoute<Q, R>, request: &Q) -> Self {
        let call = if route.has_body {
            Self::post(route.subject, route.path, request)
        } else {
            Self::get(route.subject, route.path)
        };
        Self { is_slow: route.is_slow, ..call }
    }

    pub(crate) fn under(self, shared: &Shared) -> Self {
        Self { generation: shared.generation.load(Ordering::Relaxed), ..self }
    }

    /// Turns a route of the agent into its path in this program's protocol.
    pub(crate) fn for_agent(self) -> Self {
        Self { path: upgrade::path_of(&self.path), ..self }
    }

    fn request(&self, node: &NodeName) -> Request<Body> {
        let mut request = Request::builder()
            .method(&self.method)
            .uri(&self.path)
            .header(header::HOST, node.as_str())
            .header(header::CONTENT_TYPE, "application/json");
        if let Some(protocol) = self.upgrade {
            request = request.header(header::CONNECTION, "upgrade").header(header::UPGRADE, protocol);
        }
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {}", token.expose()));
        }
        if self.generation > 0 {
            request = request.header(GENERATION_HEADER, self.generation);
        }
        request.body(body(self.body.clone())).expect("paths are made here, of characters that a URI takes")
    }

    /// Sends the request and waits for the head of its response. An error status becomes an error.
    pub(crate) async fn send(
        &self,
        connection: &mut Connection,
        limits: &Limits,
        node: &NodeName,
    ) -> Result<Response<Incoming>, TransportError> {
        let operation = self.operation;
        let response =
            timeout(if self.is_slow { Duration::MAX } else { limits.answer }, connection.send(self.request(node)))
                .await
                .map_err(|_| TransportError::Timeout { node: node.clone(), operation, limit: limits.answer })?
                .map_err(|error| call_error(node, operation, error))?;
        let status = response.status();
        if status.is_success() || (self.upgrade.is_some() && status == StatusCode::SWITCHING_PROTOCOLS) {
            return Ok(response);
        }
        let body = read(limits, node, operation, response.into_body(), ERROR_BYTES_MAX).await?;
        let mut error = serde_json::from_slice(&body).unwrap_or_else(|_| ApiError {
            code: "unknown".to_owned(),
            message: format!("it responded with {status}"),
            hint: String::new(),
        });
        // An agent that knows no protocol numbers answers as for any unknown route.
        if error.code == "not_found" && self.path.starts_with(&upgrade::path_of("/")) {
            error = ApiError::other_protocol();
        }
        Err(TransportError::Refused { node: node.clone(), operation, status: status.as_u16(), error })
    }

    /// Also reads the response, which must be short.
    pub(crate) async fn bytes(
        &self,
        connection: &mut Connection,
        limits: &Limits,
        node: &NodeName,
    ) -> Result<Bytes, TransportError> {
        let response = self.send(connection, limits, node).await?;
        read(limits, node, self.operation, response.into_body(), limits.reply_bytes).await
    }

    /// Also parses the response as one JSON document. An empty response is `null`.
    pub(crate) async fn json<T: DeserializeOwned>(
        &self,
        connection: &mut Connection,
        limits: &Limits,
        node: &NodeName,
    ) -> Result<T, TransportError> {
        let body = self.bytes(connection, limits, node).await?;
        let document: &[u8] = if body.is_empty() { b"null" } else { &body };
        serde_json::from_slice(document).map_err(|error| TransportError::Protocol {
            node: node.clone(),
            operation: self.operation,
            detail: error.to_string(),
        })
    }
}

/// Also returns the certificate that the node presented in the handshake.
pub(crate) async fn open(
    shared: &Shared,
    endpoint: &AgentEndpoint,
    trust: Trust,
) -> Result<(Connection, CertificateDer<'static>), TransportError> {
    let (tls, certificate) = handshake(shared, endpoint, trust).await?;
    Ok((start_http(tls, &endpoint.node, &shared.supervisor).await?, certificate))
}

pub(crate) async fn handshake(
    shared: &Shared,
    endpoint: &AgentEndpoint,
    trust: Trust,
) -> Result<(TlsStream<TcpStream>, CertificateDer<'static>), TransportError> {
    let node = &endpoint.node;
    let limits = &shared.limits;
    let tcp = shared.dial(endpoint).await?;
    let connector = TlsConnector::from(shared.tls.config(trust));
    let handshake = Box::pin(connector.connect(server_name(node), tcp));
    let operation = "the TLS handshake";
    let tls = timeout(limits.handshake, handshake)
        .await
        .map_err(|_| TransportError::Timeout { node: node.clone(), operation, limit: limits.handshake })?
        .map_err(|error| handshake_error(node, error))?;
    let certificate = tls.get_ref().1.peer_certificates().and_then(<[_]>::first).cloned();
    let certificate = certificate.ok_or_else(|| TransportError::Protocol {
        node: node.clone(),
        operation,
        detail: "it showed no certificate".to_owned(),
    })?;
    Ok((tls, certificate))
}

pub(crate) async fn start_http(
    stream: impl Duplex,
    node: &NodeName,
    supervisor: &Supervisor,
) -> Result<Connection, TransportError> {
    Connection::over(stream, supervisor).await.map_err(|error| call_error(node, "connecting", error))
}

/// Keeps one idle connection for the next call.
pub(crate) fn pool() -> Pool {
    Pool::new(1, Duration::MAX)
}

async fn read(
    limits: &Limits,
    node: &NodeName,
    operation: &'static str,
    body: Incoming,
    bytes_max: usize,
) -> Result<Bytes, TransportError> {
    let collected = timeout(limits.answer, Limited::new(body, bytes_max).collect()).await;
    let collected =
        collected.map_err(|_| TransportError::Timeout { node: node.clone(), operation, limit: limits.answer })?;
    collected.map(http_body_util::Collected::to_bytes).map_err(|error| {
        if error.is::<LengthLimitError>() {
            let detail = format!("its response is longer than {bytes_max} bytes");
            return TransportError::Protocol { node: node.clone(), operation, detail };
        }
        TransportError::closed(node, operation, error)
    })
}

pub(crate) fn handshake_error(node: &NodeName, error: io::Error) -> TransportError {
    let node = node.clone();
    let found = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()).cloned();
    let Some(found) = found else { return TransportError::Handshake { node, source: HandshakeFailure::Io(error) } };
    match &found {
        rustls::Error::InvalidCertificate(CertificateError::Other(other)) if other.0.is::<SelfSigned>() => {
            TransportError::NotEnrolled { node }
        }
        rustls::Error::InvalidCertificate(
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYetContext { .. },
        ) => TransportError::Expired { node },
        rustls::Error::InvalidCertificate(_) => {
            TransportError::Handshake { node, source: HandshakeFailure::Certificate(found) }
        }
        _ => TransportError::Handshake { node, source: failure(found) },
    }
}

fn failure(error: rustls::Error) -> HandshakeFailure {
    match error {
        rustls::Error::AlertReceived(AlertDescription::CertificateExpired) => HandshakeFailure::Clock,
        rustls::Error::AlertReceived(_) => HandshakeFailure::Rejected(error),
        _ => HandshakeFailure::Protocol(error),
    }
}

/// In TLS 1.3 the client finishes before the server has verified its certificate: a rejection arrives with the first response.
pub(crate) fn call_error(node: &NodeName, operation: &'static str, error: hyper::Error) -> TransportError {
    let node = node.clone();
    let mut cause = error.source();
    while let Some(found) = cause {
        let io = found.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        if let Some(tls) = io.and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            return TransportError::Handshake { node, source: failure(tls.clone()) };
        }
        cause = found.source();
    }
    if error.is_parse() {
        return TransportError::Protocol { node, operation, detail: error.to_string() };
    }
    TransportError::closed(&node, operation, error)
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use tokio::io::{AsyncRead, ReadBuf};

    use super::*;

    struct Rejecting;

    impl AsyncRead for Rejecting {
        fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Err(io::Error::other(rustls::Error::AlertReceived(AlertDescription::UnknownCA))))
        }
    }

    #[test]
    fn a_certificate_outside_its_time_is_blamed_on_a_clock() {
        let alert = io::Error::other(rustls::Error::AlertReceived(AlertDescription::CertificateExpired));
        let error = handshake_error(&"web-1".parse().unwrap(), alert);
        assert!(matches!(error, TransportError::Handshake { source: HandshakeFailure::Clock, .. }), "{error:?}");
        assert!(error.hint().contains("on this machine and on the node"));
    }

    #[tokio::test]
    async fn a_rejection_that_arrives_before_the_request_is_reported() {
        let stream = tokio::io::join(Rejecting, tokio::io::sink());
        let (node, supervisor) = ("web-1".parse().unwrap(), Supervisor::new());
        let mut connection = start_http(stream, &node, &supervisor).await.unwrap();
        tokio::task::yield_now().await;
        let error = Call::get("the status", "/").send(&mut connection, &Limits::default(), &node).await.unwrap_err();
        assert!(matches!(error, TransportError::Handshake { source: HandshakeFailure::Rejected(_), .. }), "{error:?}");
    }
}
