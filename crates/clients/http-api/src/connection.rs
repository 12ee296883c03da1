//! HTTP/1.1 over any stream (TCP, TLS, a Unix socket, `ssh`), and a pool of idle connections.
//!
//! The client of `hyper-util` is not used: it may open more connections than requests need, and over `ssh` each is a log-in.
//! Enrolment also needs several requests on the one connection whose certificate it has checked.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use muster_stdx::{OnError, Supervisor};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::oneshot;

/// How long an idle connection may take to become ready for a request.
const READY_TIMEOUT: Duration = Duration::from_secs(1);

pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send + 'static {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Duplex for T {}

pub type Body = UnsyncBoxBody<Bytes, io::Error>;

pub fn body(bytes: Bytes) -> Body {
    Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
}

/// An open connection for consecutive requests, which may upgrade it to another protocol.
pub struct Connection {
    sender: http1::SendRequest<Body>,
    /// Dropped when the first request is queued. Reading starts only then: hyper discards an error that no request waits for,
    /// such as the rejection of this side's certificate.
    unused: Option<oneshot::Sender<()>>,
}

impl Connection {
    /// The stream is closed when this and its last response are dropped, or when the supervisor shuts down.
    #[expect(clippy::disallowed_methods, reason = "this is the one HTTP client")]
    pub async fn over(stream: impl Duplex, supervisor: &Supervisor) -> hyper::Result<Self> {
        let stream: Box<dyn Duplex> = Box::new(stream);
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let (unused, used) = oneshot::channel();
        supervisor.spawn("HTTP connection", OnError::Log, async {
            used.await.ok();
            connection.with_upgrades().await
        });
        Ok(Self { sender, unused: Some(unused) })
    }

    /// Returns when the head of the response has arrived. The caller sets the time limit.
    pub async fn send(&mut self, request: Request<Body>) -> hyper::Result<Response<Incoming>> {
        if self.unused.is_none() {
            self.sender.ready().await?;
        }
        self.try_send(request).await.map_err(TrySendError::into_error)
    }

    async fn try_send(&mut self, request: Request<Body>) -> Result<Response<Incoming>, TrySendError<Request<Body>>> {
        let response = self.sender.try_send_request(request);
        self.unused = None;
        response.await
    }
}

/// The idle connections to one server. Clones share them.
#[derive(Clone)]
pub struct Pool {
    /// With the time of their last use, oldest first.
    idle: Arc<Mutex<VecDeque<(Connection, Instant)>>>,
    connections_max: usize,
    idle_max: Duration,
}

impl Pool {
    pub fn new(connections_max: usize, idle_max: Duration) -> Self {
        Self { idle: Arc::default(), connections_max, idle_max }
    }

    /// Sends a request on an idle connection, or else on a new one from `connect`. The server receives it at most once.
    /// The caller puts the connection back when it has read the response to its end.
    pub async fn send<S: Duplex, E>(
        &self,
        mut request: Request<Body>,
        connect: impl Future<Output = Result<S, E>>,
        broken: impl Fn(hyper::Error) -> E,
    ) -> Result<(Response<Incoming>, Connection), E> {
        while let Some(mut connection) = self.take().await {
            match connection.try_send(request).await {
                Ok(response) => return Ok((response, connection)),
                // It is returned only if the server had closed the connection before the request was written.
                Err(mut error) => request = error.take_message().ok_or_else(|| broken(error.into_error()))?,
            }
        }
        let stream = connect.await?;
        let mut connection = Connection::over(stream, &Supervisor::new()).await.map_err(&broken)?;
        let response = connection.send(request).await.map_err(&broken)?;
        Ok((response, connection))
    }

    /// The connection that was used last, of those that are ready for a request.
    ///
    /// One whose server has answered before the end of an upload may never become ready: the server need not read the rest, and
    /// hyper can miss the moment at which it has.
    pub async fn take(&self) -> Option<Connection> {
        loop {
            let mut connection = self.take_newest()?;
            if connection.unused.is_some() {
                return Some(connection);
            }
            if let Ok(Ok(())) = tokio::time::timeout(READY_TIMEOUT, connection.sender.ready()).await {
                return Some(connection);
            }
        }
    }

    fn take_newest(&self) -> Option<Connection> {
        let mut idle = self.idle.lock();
        idle.retain(|(connection, since)| since.elapsed() < self.idle_max && !connection.sender.is_closed());
        idle.pop_back().map(|(connection, _)| connection)
    }

    pub fn put(&self, connection: Connection) {
        let mut idle = self.idle.lock();
        idle.push_back((connection, Instant::now()));
        if idle.len() > self.connections_max {
            idle.pop_front();
        }
    }

    pub fn is_empty(&self) -> bool {
        self.idle.lock().is_empty()
    }
}
