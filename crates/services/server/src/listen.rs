//! Accepts and limits connections, and passes their requests to the routes together with what is known about the client.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::response::IntoResponse as _;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use muster_http_api::watch_connection;
use muster_stdx::{OnError, Supervisor};
use muster_sys::accounts::Database;
use muster_sys::peer::SocketOwners;
use muster_transport::{ServerTls, fingerprint};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::connection_limits::ConnectionLimits;
use crate::cross_site::Pages;
use crate::request_body;

const CONNECTIONS_MAX: usize = 1024;
/// For one local user account, or one remote address.
const CONNECTIONS_EACH_MAX: usize = 512;
/// Connections from nodes that are not served yet.
const BROUGHT_MAX: usize = 16;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for receiving request headers; a slower client is disconnected.
const HEAD_TIMEOUT: Duration = Duration::from_mins(1);
const BUFFER_BYTES_MAX: usize = 64 * 1024;
/// Pause after an error while accepting, such as too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Time that responses in progress have to finish at shutdown.
const SHUTDOWN: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    #[error("cannot listen at {address}")]
    Address {
        address: SocketAddr,
        #[source]
        source: io::Error,
    },
    #[error("cannot listen at {}", path.display())]
    Socket {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// Where a request came from, as far as the connection shows. Available as an extension of each request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// A process on this machine, through the Unix socket.
    Process { uid: u32 },
    /// A process of this account, through the socket that all accounts of this machine can open.
    Account { name: String },
    /// Over TLS, with the fingerprint of the client certificate, if there was one.
    Tls { address: SocketAddr, certificate: Option<String> },
    /// Without encryption. On a loopback address, the user account of the client is known.
    Plain { address: SocketAddr, uid: Option<u32> },
    /// From the worker of a node, over a connection that the controller itself opened.
    Node { name: String },
}

/// An extension of each request; cancelled when the controller stops.
#[derive(Debug, Clone)]
pub(crate) struct Ending(pub(crate) CancellationToken);

/// Both directions of a connection.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Duplex for T {}

type ForwardedConnection = (Box<dyn Duplex>, String);

/// Passes in connections to workers on nodes. Cheap to clone.
#[derive(Clone)]
pub struct ConnectionSender(mpsc::Sender<ForwardedConnection>);

impl ConnectionSender {
    /// `name`: the node's name, for people. Returns false if connections are no longer served.
    pub async fn bring(&self, stream: impl Duplex + 'static, name: String) -> bool {
        self.0.send((Box::new(stream), name)).await.is_ok()
    }
}

/// A socket that accepts connections.
pub struct Listening {
    socket: Socket,
    pages: Pages,
}

enum Socket {
    /// On a loopback address, `SocketOwners` finds the user account of a client.
    Plain(TcpListener, Option<SocketOwners>),
    Tls(TcpListener, ServerTls),
    Unix(UnixListener),
    Accounts(UnixListener),
    Brought(mpsc::Receiver<ForwardedConnection>),
}

enum Accepted {
    Plain(TcpStream, SocketAddr, Option<u32>),
    Tls(TcpStream, SocketAddr, ServerTls),
    Unix(UnixStream),
    Account(UnixStream),
    Brought(ForwardedConnection),
}

#[derive(Debug, thiserror::Error)]
enum ConnectionError {
    #[error("the TLS handshake timed out")]
    HandshakeTime,
    #[error("the connection failed: {0}")]
    Io(#[from] io::Error),
    #[error("serving failed: {0}")]
    Serve(#[from] hyper::Error),
}

impl Listening {
    fn new(socket: Socket) -> Self {
        Self { socket, pages: Pages::default() }
    }

    /// HTTP. Port 0 selects a free port, which is returned.
    pub async fn bind(address: SocketAddr) -> Result<(Self, SocketAddr), ListenError> {
        let (listener, address) = tcp(address).await?;
        let owners = address.ip().is_loopback().then(|| SocketOwners::of(address)).and_then(Result::ok);
        Ok((Self::new(Socket::Plain(listener, owners)), address))
    }

    /// Whether clients without encryption are identified by their user accounts; otherwise all of them need a token.
    pub fn knows_accounts(&self) -> bool {
        matches!(self.socket, Socket::Plain(_, Some(_)))
    }

    /// Sets which web pages may send requests, if not only those of this port.
    #[must_use]
    pub fn for_pages(self, pages: Pages) -> Self {
        Self { pages, ..self }
    }

    /// HTTPS.
    pub async fn bind_tls(address: SocketAddr, tls: ServerTls) -> Result<(Self, SocketAddr), ListenError> {
        let (listener, address) = tcp(address).await?;
        Ok((Self::new(Socket::Tls(listener, tls)), address))
    }

    /// HTTP on a Unix socket; replaces an existing one. Only the owner can open it, and with `group` also the members of
    /// that group.
    pub fn bind_unix(path: &Path, group: Option<u32>) -> Result<Self, ListenError> {
        let mode = if group.is_some() { 0o660 } else { 0o600 };
        Ok(Self::new(Socket::Unix(Self::unix(path, group, mode)?)))
    }

    /// HTTP on a Unix socket that everybody can open. Only the accounts of operators are served.
    pub fn bind_for_accounts(path: &Path) -> Result<Self, ListenError> {
        Ok(Self::new(Socket::Accounts(Self::unix(path, None, 0o666)?)))
    }

    fn unix(path: &Path, group: Option<u32>, mode: u32) -> Result<UnixListener, ListenError> {
        let failed = |source| ListenError::Socket { path: path.to_owned(), source };
        // The socket gets its final name only after its permissions are set.
        let fresh = path.with_extension("new");
        let bound = || {
            if let Err(error) = fs_err::remove_file(&fresh)
                && error.kind() != io::ErrorKind::NotFound
            {
                return Err(error);
            }
            let listener = UnixListener::bind(&fresh)?;
            std::os::unix::fs::chown(&fresh, None, group)?;
            fs_err::set_permissions(&fresh, std::fs::Permissions::from_mode(mode))?;
            fs_err::rename(&fresh, path)?;
            Ok(listener)
        };
        bound().map_err(failed)
    }

    /// Serves connections that are passed in through the sender. Their clients have only the permission of workers.
    pub fn brought() -> (Self, ConnectionSender) {
        let (sender, receiver) = mpsc::channel(BROUGHT_MAX);
        (Self::new(Socket::Brought(receiver)), ConnectionSender(sender))
    }

    async fn accept(&mut self) -> io::Result<Accepted> {
        let tcp = async |listener: &TcpListener| {
            let (stream, address) = listener.accept().await?;
            watch_connection(&stream)?;
            Ok::<_, io::Error>((stream, address))
        };
        Ok(match &mut self.socket {
            Socket::Plain(listener, owners) => {
                let (stream, address) = tcp(listener).await?;
                // Must happen at once: after the client has closed the connection, its account can no longer be found.
                let uid = owners.as_ref().map(|owners| owners.client(stream.local_addr()?, address)).transpose();
                let uid = uid.unwrap_or_else(|error| {
                    tracing::warn!(%error, "cannot determine the user account of a client");
                    None
                });
                Accepted::Plain(stream, address, uid.flatten())
            }
            Socket::Tls(listener, tls) => {
                let (stream, address) = tcp(listener).await?;
                Accepted::Tls(stream, address, tls.clone())
            }
            Socket::Unix(listener) => Accepted::Unix(listener.accept().await?.0),
            Socket::Accounts(listener) => Accepted::Account(listener.accept().await?.0),
            Socket::Brought(brought) => match brought.recv().await {
                Some(brought) => Accepted::Brought(brought),
                // The sender is gone.
                None => std::future::pending().await,
            },
        })
    }

    /// Serves until the token is cancelled, then lets responses in progress finish.
    pub async fn serve(mut self, router: Router, token: CancellationToken) {
        let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        let shares = ConnectionLimits::new(CONNECTIONS_MAX, CONNECTIONS_EACH_MAX);
        let pages = Arc::new(std::mem::take(&mut self.pages));
        let supervisor = Supervisor::new();
        loop {
            let accepted = tokio::select! {
                // A connection that was accepted at this moment is closed together with the listener.
                () = token.cancelled() => break,
                accepted = self.accept() => accepted,
            };
            let accepted = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let (Ok(place), Ok(share)) = (Arc::clone(&places).try_acquire_owned(), shares.take(&accepted.client()))
            else {
                tracing::warn!(client = accepted.client(), "too many open connections");
                continue;
            };
            let (router, pages, token) = (router.clone(), Arc::clone(&pages), token.clone());
            supervisor.spawn("connection", OnError::Log, async move {
                let result = connection(accepted, (router, pages), token).await;
                drop((place, share));
                result
            });
        }
        // Each connection closes after its current response; then all places are free.
        let all = u32::try_from(CONNECTIONS_MAX).unwrap_or(u32::MAX);
        if timeout(SHUTDOWN, places.acquire_many(all)).await.is_err() {
            tracing::warn!("some responses were cut off at shutdown");
        }
        supervisor.shutdown(Duration::ZERO).await;
    }
}

async fn tcp(address: SocketAddr) -> Result<(TcpListener, SocketAddr), ListenError> {
    let failed = |source| ListenError::Address { address, source };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    Ok((listener, address))
}

impl Accepted {
    /// The key for limits per client: a user account, an IPv4 address, or an IPv6 /64 network, which has countless
    /// addresses.
    fn client(&self) -> String {
        match self {
            Self::Plain(_, _, Some(uid)) => format!("user {uid}"),
            Self::Plain(_, address, None) | Self::Tls(_, address, _) => match address.ip().to_canonical() {
                IpAddr::V4(address) => address.to_string(),
                IpAddr::V6(address) => format!("{:x?}", &address.segments()[..4]),
            },
            Self::Unix(stream) | Self::Account(stream) => {
                stream.peer_cred().map_or_else(|_| String::new(), |peer| format!("user {}", peer.uid()))
            }
            Self::Brought((_, name)) => name.clone(),
        }
    }
}

type Served = (Router, Arc<Pages>);

async fn connection(accepted: Accepted, served: Served, token: CancellationToken) -> Result<(), ConnectionError> {
    match accepted {
        Accepted::Plain(stream, address, uid) => serve(stream, Origin::Plain { address, uid }, served, token).await,
        Accepted::Brought((stream, name)) => serve(stream, Origin::Node { name }, served, token).await,
        Accepted::Unix(stream) => {
            let uid = stream.peer_cred()?.uid();
            serve(stream, Origin::Process { uid }, served, token).await
        }
        Accepted::Account(stream) => {
            let uid = stream.peer_cred()?.uid();
            // A directory server may be slow.
            let name = tokio::task::spawn_blocking(move || Database::system().user_name(uid)).await;
            serve(stream, Origin::Account { name: name.map_err(io::Error::other)? }, served, token).await
        }
        Accepted::Tls(stream, address, tls) => {
            let accepting = timeout(HANDSHAKE_TIMEOUT, tls.acceptor().accept(stream));
            let stream = accepting.await.map_err(|_| ConnectionError::HandshakeTime)??;
            // The certificate chain was verified in the handshake.
            let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
            let certificate = shown.map(|certificate| fingerprint(certificate));
            serve(stream, Origin::Tls { address, certificate }, served, token).await
        }
    }
}

async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    origin: Origin,
    (router, pages): Served,
    token: CancellationToken,
) -> Result<(), ConnectionError> {
    let router = TowerToHyperService::new(router);
    let ending = Ending(token.clone());
    let shows_certificate = matches!(origin, Origin::Tls { certificate: Some(_), .. });
    let service = service_fn(move |mut request: hyper::Request<Incoming>| {
        let checked = pages.check(request.method(), request.uri(), request.headers(), shows_certificate);
        request.extensions_mut().insert(origin.clone());
        request.extensions_mut().insert(ending.clone());
        let answer = checked.map(|()| router.call(request.map(|sent| request_body::in_time(Body::new(sent)))));
        async move {
            match answer {
                Ok(answer) => answer.await,
                Err(refused) => Ok(refused.into_response()),
            }
        }
    });
    let mut connection = std::pin::pin!(
        http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_TIMEOUT)
            .max_buf_size(BUFFER_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service)
            .with_upgrades()
    );
    tokio::select! {
        result = connection.as_mut() => return Ok(result?),
        // The connection finishes below.
        () = token.cancelled() => {}
    }
    connection.as_mut().graceful_shutdown();
    Ok(connection.await?)
}
