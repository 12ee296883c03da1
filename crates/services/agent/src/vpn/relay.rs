//! Connects the owner, who is not in the VPN, to an address in it: a port of this node, or through a hub the agent of another.

use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use hyper_util::rt::TokioIo;
use muster_http_api::watch_connection;
use muster_stdx::{OnError, chain};
use serde::Deserialize;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::Vpn;
use crate::routes::reply::Refusal;
use crate::routes::request::{switched, upgrade};

pub(super) const PATH: &str = "/v1/vpn/relay";
const PROTOCOL: &str = "muster-relay";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
const BUFFER_BYTES: usize = 64 << 10;

#[derive(Deserialize)]
pub(super) struct Target {
    to: SocketAddrV4,
}

pub(super) async fn relay(
    State(vpn): State<Arc<Vpn>>,
    query: Result<Query<Target>, QueryRejection>,
    mut request: Request,
) -> Result<Response, Refusal> {
    let bad = |message: String| Refusal::new(StatusCode::BAD_REQUEST, "bad_request", message);
    let Query(Target { to }) = query.map_err(|error| bad(error.to_string()))?;
    if !vpn.config.borrow().as_ref().is_some_and(|config| config.interface.range.contains(*to.ip())) {
        return Err(bad(format!("{to} is not in the VPN of this node")));
    }
    let upgrade = upgrade(&mut request, PROTOCOL)?;
    let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(to)).await.unwrap_or_else(|late| Err(late.into()));
    let mut connection = connected.and_then(|tcp| watch_connection(&tcp).map(|()| tcp)).map_err(|error| {
        Refusal::new(StatusCode::BAD_GATEWAY, "unreachable", format!("cannot connect to {to}: {error}"))
    })?;
    let work = async move {
        let mut stream = TokioIo::new(upgrade.await.map_err(|error| chain(&error))?);
        let copied = tokio::io::copy_bidirectional_with_sizes(&mut stream, &mut connection, BUFFER_BYTES, BUFFER_BYTES);
        copied.await.map(drop).map_err(|error| error.to_string())
    };
    vpn.node.supervisor.spawn("a relayed connection", OnError::Log, Box::pin(work));
    Ok(switched(PROTOCOL))
}
