//! Serves one program as its HTTP proxy. The password is only in that program's environment, which other accounts cannot read.

use std::convert::Infallible;
use std::io;
use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::Arc;

use base64::Engine as _;
use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::{Method, Request, Response, StatusCode, Uri, header};
use hyper_util::rt::TokioIo;
use muster_cloudinit::kinds::software::servers::Server;
use muster_http_api::{Body, Connection, body};
use muster_pki::{new_token, token_hash, token_matches};
use muster_stdx::{OnError, Supervisor};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::DropGuard;

use super::offers::PackageRoute;
use crate::apply::steps::{Machine, StepError};

/// Has no effect unless the node has a route. Dropping it ends the proxy with all its connections.
pub(in crate::apply) struct Proxy(Option<(String, DropGuard)>);

struct Service {
    route: Arc<PackageRoute>,
    /// Of the expected value of `Proxy-Authorization`.
    login_hash: String,
    tasks: Supervisor,
}

/// The connection on which the previous request of a client was passed on.
type Upstream = tokio::sync::Mutex<Option<(Server, Connection)>>;

impl Proxy {
    pub(in crate::apply) async fn start(machine: &Machine) -> Result<Self, StepError> {
        if !machine.package_route.is_open() {
            return Ok(Self(None));
        }
        let failed = |source| StepError::Program { program: "the proxy for package servers".to_owned(), source };
        Self::listen(Arc::clone(&machine.package_route)).await.map_err(failed)
    }

    async fn listen(route: Arc<PackageRoute>) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let login = format!("muster:{}", token_hash(new_token().map_err(io::Error::other)?.expose()));
        let url = format!("http://{login}@{}", listener.local_addr()?);
        let login_hash = token_hash(&format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(login)));

        let tasks = Supervisor::new();
        let service = Arc::new(Service { route, login_hash, tasks: tasks.clone() });
        tasks.spawn("proxy for package servers", OnError::Log, service.accept(listener));
        Ok(Self(Some((url, tasks.token().drop_guard()))))
    }

    pub(in crate::apply) fn serving(&self, mut command: Command) -> Command {
        if let Some((url, _)) = &self.0 {
            command.envs([("http_proxy", url), ("https_proxy", url)]);
        }
        command
    }
}

impl Service {
    async fn accept(self: Arc<Self>, listener: TcpListener) -> io::Result<()> {
        loop {
            let (client, _) = listener.accept().await?;
            self.tasks.spawn("client of the proxy", OnError::Log, Arc::clone(&self).serve(client));
        }
    }

    /// The client reports a connection that breaks.
    async fn serve(self: Arc<Self>, client: TcpStream) -> Result<(), Infallible> {
        let upstream = Upstream::default();
        let answer = |request| async { Ok::<_, Infallible>(self.answer(request, &upstream).await) };
        let http = hyper::server::conn::http1::Builder::new();
        http.serve_connection(TokioIo::new(client), hyper::service::service_fn(answer)).with_upgrades().await.ok();
        Ok(())
    }

    async fn answer(&self, mut request: Request<Incoming>, upstream: &Upstream) -> Response<Body> {
        let login = request.headers_mut().remove(header::PROXY_AUTHORIZATION);
        if !login.is_some_and(|login| login.to_str().is_ok_and(|login| token_matches(login, &self.login_hash))) {
            // dnf sends the password only after this challenge.
            let mut challenge = empty(StatusCode::PROXY_AUTHENTICATION_REQUIRED);
            let scheme = header::HeaderValue::from_static("Basic realm=\"muster\"");
            challenge.headers_mut().insert(header::PROXY_AUTHENTICATE, scheme);
            return challenge;
        }
        let uri = request.uri();
        let server = uri.host().and_then(|host| Server::parse(&format!("{host}:{}", uri.port_u16().unwrap_or(80))));
        let answered = match server {
            Some(server) if request.method() == Method::CONNECT => self.tunnel(request, &server).await,
            Some(server) if uri.scheme_str() == Some("http") => self.pass_on(request, server, upstream).await,
            _ => return empty(StatusCode::BAD_REQUEST),
        };
        answered.unwrap_or_else(|_| empty(StatusCode::BAD_GATEWAY))
    }

    async fn tunnel(&self, request: Request<Incoming>, server: &Server) -> io::Result<Response<Body>> {
        let mut stream = self.route.connect(server).await?;
        self.tasks.spawn("tunnel of the proxy", OnError::Log, async move {
            let mut client = TokioIo::new(hyper::upgrade::on(request).await?);
            tokio::io::copy_bidirectional(&mut client, &mut stream).await.ok();
            Ok::<(), hyper::Error>(())
        });
        Ok(empty(StatusCode::OK))
    }

    /// Package managers only download, so a request has no body, and can be repeated if the server has closed the connection.
    async fn pass_on(
        &self,
        request: Request<Incoming>,
        server: Server,
        upstream: &Upstream,
    ) -> io::Result<Response<Body>> {
        if ![Method::GET, Method::HEAD].contains(request.method()) {
            return Ok(empty(StatusCode::METHOD_NOT_ALLOWED));
        }
        let (mut head, _) = request.into_parts();
        head.uri = head.uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
        head.headers.remove("proxy-connection");
        let request = || Request::from_parts(head.clone(), body(Bytes::new()));
        let passed = |response: Response<Incoming>| response.map(|body| body.map_err(io::Error::other).boxed_unsync());

        let mut upstream = upstream.lock().await;
        if let Some((_, connection)) = upstream.as_mut().filter(|(known, _)| *known == server)
            && let Ok(response) = connection.send(request()).await
        {
            return Ok(passed(response));
        }
        let stream = self.route.connect(&server).await?;
        let connection = Connection::over(stream, &self.tasks).await.map_err(io::Error::other)?;
        let (_, connection) = upstream.insert((server, connection));
        connection.send(request()).await.map(passed).map_err(io::Error::other)
    }
}

fn empty(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(body(Bytes::new()));
    *response.status_mut() = status;
    response
}
