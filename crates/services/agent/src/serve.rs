//! Accepts connections, authenticates them, and passes their requests to the routes.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use muster_http_api::watch_connection;
use muster_pki::{Peer, certificate_validity, peer_identity};
use muster_stdx::OnError;
use muster_transport::{Opening, TicketIssuer};
use muster_types::Timestamp;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use crate::node::Node;
use crate::routes::revocable::{Revocable, own_certificate};
use crate::routes::status::Status;

/// Headers are small, and bodies are read in parts.
const BUFFER_BYTES_MAX: usize = 32 * 1024;
/// After an error of the listener, such as too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The client of a connection, and the node's address for other nodes and for health checks.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    pub(crate) peer: Option<Peer>,
    /// When the certificate expires; the connection may last longer.
    pub(crate) not_after: Option<Timestamp>,
    pub(crate) certificate: Arc<[u8]>,
    pub(crate) local: SocketAddr,
}

#[derive(Debug, thiserror::Error)]
enum ConnectionError {
    #[error("cannot set up the socket: {0}")]
    Socket(#[source] io::Error),
    #[error("the TLS handshake timed out")]
    HandshakeTime,
    #[error("cannot answer a client with a ticket: {0}")]
    Ticket(#[source] io::Error),
    #[error("closed during the TLS handshake to make room for newer connections")]
    Overtaken,
    #[error("the TLS handshake failed: {0}")]
    Handshake(#[source] io::Error),
    #[error("too many open connections")]
    Full,
    #[error("serving failed: {0}")]
    Serve(#[source] hyper::Error),
}

/// What connections are served with.
pub(crate) struct Service {
    pub(crate) node: Arc<Node>,
    pub(crate) tickets: Arc<TicketIssuer>,
    pub(crate) status: Arc<Status>,
    pub(crate) router: Router,
}

struct Listening {
    service: Service,
    operators: Arc<Semaphore>,
    strangers: Arc<Semaphore>,
}

/// Connections that are still in the TLS handshake, oldest first. If there are too many, the oldest is closed: a handshake
/// takes milliseconds, so the one that has waited longest is probably idle, and must not keep an operator out.
struct Handshakes {
    begun: VecDeque<CancellationToken>,
    places: usize,
}

impl Handshakes {
    /// The token is cancelled by either side: when the handshake is finished, or to abort it.
    fn begin(&mut self) -> CancellationToken {
        self.begun.retain(|handshake| !handshake.is_cancelled());
        while self.begun.len() >= self.places.max(1)
            && let Some(oldest) = self.begun.pop_front()
        {
            oldest.cancel();
        }
        let handshake = CancellationToken::new();
        self.begun.push_back(handshake.clone());
        handshake
    }
}

/// Accepts connections forever.
pub(crate) async fn accept(listener: TcpListener, service: Service) {
    let node = Arc::clone(&service.node);
    let limits = &node.limits;
    let mut handshakes = Handshakes { begun: VecDeque::new(), places: limits.handshakes };
    let listening = Arc::new(Listening {
        operators: Arc::new(Semaphore::new(limits.connections)),
        strangers: Arc::new(Semaphore::new(limits.strangers)),
        service,
    });
    loop {
        match listener.accept().await {
            Ok((tcp, _)) => {
                let connection = Box::pin(connection(Arc::clone(&listening), tcp, handshakes.begin()));
                node.supervisor.spawn("connection", OnError::Log, connection);
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn connection(
    listening: Arc<Listening>,
    tcp: TcpStream,
    handshake: CancellationToken,
) -> Result<(), ConnectionError> {
    let service = &listening.service;
    let limits = &service.node.limits;
    watch_connection(&tcp).map_err(ConnectionError::Socket)?;
    let local = tcp.local_addr().map_err(ConnectionError::Socket)?;
    let trust = service.node.identity.watch_trust();
    // Frees the place however the handshake ends.
    let place = handshake.clone().drop_guard();
    let tls = tokio::select! {
        // If the other branch wins, the connection is closed anyway. If this one wins, it can no longer be aborted.
        accepted = timeout(limits.handshake, greet(service, tcp)) => {
            accepted.map_err(|_| ConnectionError::HandshakeTime)??
        }
        () = handshake.cancelled() => return Err(ConnectionError::Overtaken),
    };
    drop(place);
    let Some(tls) = tls else { return Ok(()) };
    let caller = identify(&tls, local);
    let tls = Revocable::new(tls, caller.certificate.to_vec(), trust);
    let is_operator = matches!(caller.peer, Some(Peer::Operator { .. }));
    let places = if is_operator { &listening.operators } else { &listening.strangers };
    let _place = Arc::clone(places).try_acquire_owned().map_err(|_| ConnectionError::Full)?;
    let router = TowerToHyperService::new(service.router.clone());
    let answer = service_fn(move |mut request: hyper::Request<Incoming>| {
        // An earlier request on this connection may have moved the node into a VPN, or out of it.
        let assigned = service.node.tunnel_address.lock().or(service.node.address);
        let local = SocketAddr::new(assigned.unwrap_or(local.ip()), local.port());
        request.extensions_mut().insert(Caller { local, ..caller.clone() });
        router.call(request)
    });
    http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.idle)
        .max_buf_size(BUFFER_BYTES_MAX)
        .keep_alive(is_operator)
        .serve_connection(TokioIo::new(tls), answer)
        .with_upgrades()
        .await
        .map_err(ConnectionError::Serve)
}

/// Performs the handshake. `None`: the client had a ticket and has received the status.
async fn greet(service: &Service, tcp: TcpStream) -> Result<Option<TlsStream<TcpStream>>, ConnectionError> {
    match service.tickets.open(tcp, Timestamp::now()).await.map_err(ConnectionError::Ticket)? {
        Opening::Question(question) => {
            let status = service.status.reply(false).await;
            let status = serde_json::to_vec(&status).expect("wire types can be serialised");
            question.answer(status).await.map(|()| None).map_err(ConnectionError::Ticket)
        }
        Opening::Other(tcp) => {
            let acceptor = service.node.identity.tls().acceptor();
            acceptor.accept(tcp).await.map(Some).map_err(ConnectionError::Handshake)
        }
    }
}

/// The chain was verified against the cluster's CA in the handshake; this reads the identity from the certificate.
fn identify(tls: &TlsStream<TcpStream>, local: SocketAddr) -> Caller {
    let certificate = own_certificate(tls.get_ref().1.peer_certificates());
    Caller {
        peer: peer_identity(&certificate),
        not_after: certificate_validity(&certificate).map(|(_, not_after)| not_after),
        certificate: certificate.into(),
        local,
    }
}
