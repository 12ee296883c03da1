//! The owner's client for the agent's API.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use hyper::upgrade::Upgraded;
use hyper::{Method, StatusCode};
use hyper_util::rt::TokioIo;
use muster_api::content::PUT_CONTENT;
use muster_api::{
    AgentRoute, ApplyEvent, ApplyRequest, Check, CheckEvent, EnrolOffer, ExecRequest, InfoReply, JoinRequest,
    KeysReply, KeysRequest, LogLine, MembersReply, MonitorEvent, OrderRequest, QueryEvent, RenewOffer, StatusReply,
    TagsRequest, Ticket, WORDS_BYTES_MAX, package_route,
};
use muster_http_api::{Connection, Duplex, Pool};
use muster_provider::Dialer;
use muster_stdx::{Supervisor, percent_encode};
use muster_task::QueueName;
use muster_types::{Generation, GroupName, NodeName, Redacted};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::connection::{Call, Shared, call_error, handshake, pool};
use crate::exec::request_frames;
use crate::renewal::{self, Issuer, Renewals, Renewer};
use crate::ticket::Tickets;
use crate::tls::{ClientTls, Trust};
use crate::{EventStream, ExecStream, Limits, TransportError, enrol, ticket};

/// The address of an agent, and the node that it must belong to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentEndpoint {
    pub node: NodeName,
    pub address: SocketAddr,
}

/// A connection from a node's worker to its queue.
pub type WorkerStream = TokioIo<Upgraded>;

/// The certificates of an owner.
#[derive(Debug, Clone)]
pub struct Credentials {
    pub ca_pem: String,
    pub certificate_pem: String,
    pub key_pem: Redacted<String>,
    /// The file that stores the tickets of nodes between commands.
    pub tickets: Option<PathBuf>,
}

/// Created once per cluster: the state shared by all of its connections. Cheap to clone.
#[derive(Clone)]
pub struct AgentClients {
    shared: Arc<Shared>,
}

/// A client for one node's agent. Clones share the idle connection that is kept for the next call.
#[derive(Clone)]
pub struct AgentClient {
    shared: Arc<Shared>,
    endpoint: AgentEndpoint,
    pool: Pool,
}

impl AgentClients {
    pub fn new(credentials: &Credentials, dialer: Arc<dyn Dialer>) -> Result<Self, TransportError> {
        Self::with_limits(credentials, dialer, Limits::default())
    }

    pub fn with_limits(
        credentials: &Credentials,
        dialer: Arc<dyn Dialer>,
        limits: Limits,
    ) -> Result<Self, TransportError> {
        let tls = ClientTls::new(credentials).map_err(|source| TransportError::Credentials { source })?;
        let generation = AtomicU64::new(0);
        let (supervisor, tickets) = (Supervisor::new(), Tickets::open(credentials.tickets.clone()));
        Ok(Self {
            shared: Arc::new(Shared { tls, dialer, limits, supervisor, generation, tickets, renewer: OnceLock::new() }),
        })
    }

    /// From now on, connections renew the certificates of nodes that are due or expired.
    pub fn renew_with(&self, issuer: Arc<dyn Issuer>) {
        self.shared.renewer.get_or_init(|| Renewer { issuer, results: parking_lot::Mutex::default() });
    }

    /// What connections have renewed so far, or failed to.
    pub fn renewals(&self) -> Renewals {
        self.shared.renewer.get().map(|renewer| renewer.results.lock().clone()).unwrap_or_default()
    }

    /// Sets the generation that is sent with commands and checks. Nodes that have obeyed a newer
    /// one reject them.
    pub fn under(&self, generation: Generation) {
        self.shared.generation.store(generation.0, Ordering::Relaxed);
    }

    pub fn node(&self, endpoint: AgentEndpoint) -> AgentClient {
        AgentClient { shared: Arc::clone(&self.shared), endpoint, pool: pool() }
    }
}

impl AgentClient {
    pub fn endpoint(&self) -> &AgentEndpoint {
        &self.endpoint
    }

    /// Sends a request to a route of any part of the agent.
    pub async fn ask<Q, R>(&self, route: &AgentRoute<Q, R>, request: &Q) -> Result<R, TransportError>
    where
        Q: Serialize + Sync + ?Sized,
        R: DeserializeOwned,
    {
        self.answer(Call::of(route, request).under(&self.shared)).await
    }

    /// A connection for a caller that speaks HTTP itself.
    pub async fn authenticated(&self) -> Result<impl Duplex + use<>, TransportError> {
        // Renews a certificate that has expired.
        self.status().await?;
        Ok(handshake(&self.shared, &self.endpoint, Trust::Verified).await?.0)
    }

    /// Like `ask`, for routes that respond with a stream of events.
    pub async fn stream<Q, R>(&self, route: &AgentRoute<Q, R>, request: &Q) -> Result<EventStream<R>, TransportError>
    where
        Q: Serialize + Sync + ?Sized,
        R: DeserializeOwned,
    {
        self.events(Call::of(route, request).under(&self.shared)).await
    }

    /// Uses a ticket if no connection is open and the node has issued one; otherwise requests a ticket for the next time.
    pub async fn status(&self) -> Result<StatusReply, TransportError> {
        let (node, tickets) = (&self.endpoint.node, &self.shared.tickets);
        let is_due = |not_after| self.shared.renewer.get().is_some_and(|renewer| renewer.is_due(node, not_after));
        if self.pool.is_empty()
            && let Some(ticket) = tickets.of(node)
        {
            match self.show(&ticket).await {
                // The agent was restarted, or another one responds: it must authenticate again.
                Err(TransportError::Closed { .. } | TransportError::Protocol { .. }) => tickets.forget(node),
                // A renewal needs a full connection.
                Ok(status) if is_due(status.certificate_not_after) => {}
                result => return result,
            }
        }
        let status = self.ask(&AgentRoute::get("status", "/v1/status"), &()).await?;
        if tickets.of(node).is_none()
            && let Ok(ticket) = self.ask(&AgentRoute::get("a ticket", "/v1/ticket"), &()).await
        {
            tickets.keep(node, ticket);
        }
        Ok(status)
    }

    async fn show(&self, ticket: &Ticket) -> Result<StatusReply, TransportError> {
        let (node, limits, operation) = (&self.endpoint.node, &self.shared.limits, "status");
        let mut tcp = self.shared.dial(&self.endpoint).await?;
        let answer = timeout(limits.answer, ticket::ask(ticket, &mut tcp, limits.reply_bytes))
            .await
            .map_err(|_| TransportError::Timeout { node: node.clone(), operation, limit: limits.answer })?
            .map_err(|error| TransportError::closed(node, operation, error))?;
        serde_json::from_slice(&answer).map_err(|error| {
            let detail = error.to_string();
            TransportError::Protocol { node: node.clone(), operation, detail }
        })
    }

    /// The node's status, after comparing its configuration with its current state.
    pub async fn look(&self) -> Result<StatusReply, TransportError> {
        self.ask(&AgentRoute::get("status", "/v1/status?drift=true"), &()).await
    }

    /// Lets the node join the gossip; returns its status afterwards.
    pub async fn join(&self, request: &JoinRequest) -> Result<StatusReply, TransportError> {
        self.ask(&AgentRoute::post("the gossip", "/join"), request).await
    }

    pub async fn members(&self, rtt_from: Option<&NodeName>) -> Result<MembersReply, TransportError> {
        let from = rtt_from.map(|node| format!("?rtt_from={node}")).unwrap_or_default();
        self.answer(Call::get("the members", format!("/members{from}"))).await
    }

    pub async fn info(&self) -> Result<InfoReply, TransportError> {
        self.ask(&AgentRoute::get("its figures", "/info"), &()).await
    }

    /// Changes tags that are not set in the cluster file; returns all tags afterwards.
    pub async fn tags(&self, request: &TagsRequest) -> Result<BTreeMap<String, String>, TransportError> {
        self.ask(&AgentRoute::post("the tags", "/tags"), request).await
    }

    /// Lists or changes the gossip keys of all members.
    pub async fn keys(&self, request: &KeysRequest) -> Result<KeysReply, TransportError> {
        self.ask(&AgentRoute::post("the keys", "/keys"), request).await
    }

    /// Sends an order to all members through the gossip.
    pub async fn event(&self, request: &OrderRequest) -> Result<(), TransportError> {
        self.ask(&AgentRoute::post("the event", "/events"), request).await
    }

    pub async fn query(&self, request: &OrderRequest) -> Result<EventStream<QueryEvent>, TransportError> {
        self.stream(&AgentRoute::post("the query", "/queries"), request).await
    }

    pub async fn reachability(&self) -> Result<EventStream<QueryEvent>, TransportError> {
        self.stream(&AgentRoute::post("the test of reachability", "/reachability"), &()).await
    }

    /// A stream of the gossip events that the node observes.
    pub async fn monitor(&self) -> Result<EventStream<MonitorEvent>, TransportError> {
        self.stream(&AgentRoute::get("the monitor", "/monitor"), &()).await
    }

    /// Metrics in Prometheus' text format.
    pub async fn metrics(&self) -> Result<String, TransportError> {
        let call = Call::get("the figures", "/metrics").for_agent();
        let text = call.bytes(&mut self.open().await?, &self.shared.limits, &self.endpoint.node).await?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    async fn answer<T: DeserializeOwned>(&self, call: Call) -> Result<T, TransportError> {
        let call = call.for_agent();
        let limits = &self.shared.limits;
        if let Some(mut connection) = self.pool.take().await {
            match call.json(&mut connection, limits, &self.endpoint.node).await {
                Err(error) if may_be_stale(&error) => {}
                result => return self.keep_after(connection, result),
            }
        }
        let mut connection = self.open().await?;
        let result = call.json(&mut connection, limits, &self.endpoint.node).await;
        self.keep_after(connection, result)
    }

    /// Enrols a node that uses a self-signed certificate. `sign` gets the verified offer and returns the
    /// certificate. A node that is already enrolled is not changed, so the call can be repeated if the response was lost.
    ///
    /// The token is sent only after the other end has proven that it knows the token's hash, with a proof over the certificate
    /// of the same handshake.
    pub async fn enrol(
        &self,
        token: &Redacted<String>,
        sign: impl FnOnce(&EnrolOffer) -> Result<String, String> + Send,
    ) -> Result<(), TransportError> {
        Box::pin(enrol::enrol(&self.shared, &self.endpoint, token, sign)).await
    }

    /// Renews the node's certificate with a new key; also works if the certificate expired less than a year ago.
    pub async fn renew(
        &self,
        sign: impl FnOnce(&RenewOffer) -> Result<String, String> + Send,
    ) -> Result<(), TransportError> {
        Box::pin(enrol::renew(&self.shared, &self.endpoint, sign)).await
    }

    /// Applies a document, or joins if the same one is being applied. Dropping the stream does not stop the work.
    pub async fn apply(&self, request: &ApplyRequest) -> Result<EventStream<ApplyEvent>, TransportError> {
        self.stream(&AgentRoute::post("the configuration", "/config"), request).await
    }

    /// Sends encoded pieces of content. The caller sets the time limit, since the link may be slow.
    pub async fn put_content(&self, body: Vec<u8>) -> Result<(), TransportError> {
        let call = Call::get(PUT_CONTENT.subject, PUT_CONTENT.path);
        self.answer(Call { method: Method::POST, body: body.into(), is_slow: true, ..call }.under(&self.shared)).await
    }

    /// Runs health checks on the node. Dropping the stream stops them.
    pub async fn checks(&self, checks: &[Check]) -> Result<EventStream<CheckEvent>, TransportError> {
        self.stream(&AgentRoute::post("the health checks", "/checks"), checks).await
    }

    /// The last `lines` lines of the configuration's output, of one step or of all; then new lines, if `follow` is set.
    pub async fn logs(
        &self,
        lines: usize,
        step: Option<&str>,
        follow: bool,
    ) -> Result<EventStream<LogLine>, TransportError> {
        let step = step.map(|step| format!("&step={}", percent_encode(step))).unwrap_or_default();
        self.events(Call::get("the logs", format!("/logs?lines={lines}&follow={follow}{step}"))).await
    }

    /// Runs a command. Dropping the stream stops it.
    pub async fn exec(&self, request: &ExecRequest) -> Result<ExecStream, TransportError> {
        let words: Vec<&OsStr> = request.command.iter().map(OsStr::new).collect();
        self.exec_words(request, &words).await
    }

    /// As `exec`, with a command whose words need not be UTF-8; it replaces the request's own.
    pub async fn exec_words(
        &self,
        request: &ExecRequest,
        words: &[impl AsRef<OsStr> + Sync],
    ) -> Result<ExecStream, TransportError> {
        let node = &self.endpoint.node;
        let operation = "exec";
        let frames = request_frames(request, words).map_err(|bytes| {
            let bytes_max = WORDS_BYTES_MAX;
            TransportError::TooLarge { node: node.clone(), operation, bytes, bytes_max }
        })?;
        let call = Call {
            operation,
            method: Method::POST,
            path: "/v1/exec".to_owned(),
            body: Bytes::new(),
            is_slow: false,
            upgrade: Some("muster-exec"),
            token: None,
            generation: 0,
        };
        let call = call.under(&self.shared);
        // A command must not be repeated, so it gets a new connection, which the agent cannot have closed.
        let mut connection = self.open().await?;
        let response = call.send(&mut connection, &self.shared.limits, node).await?;
        let mut stream = ExecStream::open(node, response).await?;
        for frame in frames {
            stream.send(frame).await?;
        }
        Ok(stream)
    }

    /// Lets the node run tasks from these queues (from all if empty), and waits until its worker requests some. Returns the
    /// worker's connection, on which this end must act as the queue. `None` if it needs no further connection now.
    ///
    /// A worker ends if it has not been requested for a few minutes.
    pub async fn worker(
        &self,
        group: &GroupName,
        queues: &[QueueName],
    ) -> Result<Option<WorkerStream>, TransportError> {
        let queues: Vec<&str> = queues.iter().map(QueueName::as_str).collect();
        // None of these characters needs escaping in a URL.
        let path = format!("/worker?group={group}&queues={}", queues.join(","));
        self.upgraded(Call { upgrade: Some("muster-worker"), ..Call::get("its worker", path) }).await
    }

    /// Has the agent connect to an address in the cluster's VPN, and returns that connection.
    pub async fn relay(&self, address: SocketAddr) -> Result<WorkerStream, TransportError> {
        let (operation, path) = ("a connection in the VPN", format!("/v1/vpn/relay?to={address}"));
        let stream = self.upgraded(Call { upgrade: Some("muster-relay"), ..Call::get(operation, path) }).await?;
        let detail = "it has not switched protocols".to_owned();
        stream.ok_or_else(|| TransportError::Protocol { node: self.endpoint.node.clone(), operation, detail })
    }

    /// Opens a connection over which the node may ask for a package server; see [`package_route`].
    pub async fn offer_package_route(&self) -> Result<WorkerStream, TransportError> {
        let operation = "a route to package servers";
        let call =
            Call { upgrade: Some(package_route::PROTOCOL), ..Call::get(operation, package_route::PATH.to_owned()) };
        let detail = "it has not switched protocols".to_owned();
        let stream = self.upgraded(call).await?;
        stream.ok_or_else(|| TransportError::Protocol { node: self.endpoint.node.clone(), operation, detail })
    }

    /// `None` if the agent answers without switching protocols.
    async fn upgraded(&self, call: Call) -> Result<Option<WorkerStream>, TransportError> {
        let node = &self.endpoint.node;
        let call = Call { method: Method::POST, ..call }.under(&self.shared).for_agent();
        let mut connection = match self.pool.take().await {
            Some(connection) => connection,
            None => self.open().await?,
        };
        let response = call.send(&mut connection, &self.shared.limits, node).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            self.pool.put(connection);
            return Ok(None);
        }
        let upgraded = hyper::upgrade::on(response).await.map_err(|error| call_error(node, call.operation, error))?;
        Ok(Some(TokioIo::new(upgraded)))
    }

    async fn events<T: DeserializeOwned>(&self, call: Call) -> Result<EventStream<T>, TransportError> {
        let call = call.for_agent();
        let limits = &self.shared.limits;
        if let Some(mut connection) = self.pool.take().await {
            match call.send(&mut connection, limits, &self.endpoint.node).await {
                Err(error) if may_be_stale(&error) => {}
                result => return Ok(self.event_stream(result?, connection, call.operation)),
            }
        }
        let mut connection = self.open().await?;
        let response = call.send(&mut connection, limits, &self.endpoint.node).await?;
        Ok(self.event_stream(response, connection, call.operation))
    }

    fn event_stream<T>(
        &self,
        response: hyper::Response<hyper::body::Incoming>,
        connection: Connection,
        operation: &'static str,
    ) -> EventStream<T> {
        EventStream::new(&self.endpoint.node, operation, &self.shared.limits, response.into_body())
            .returning(self.pool.clone(), connection)
    }

    async fn open(&self) -> Result<Connection, TransportError> {
        Box::pin(renewal::connect(&self.shared, &self.endpoint)).await
    }

    fn keep_after<T>(&self, connection: Connection, result: Result<T, TransportError>) -> Result<T, TransportError> {
        if result.is_ok() {
            self.pool.put(connection);
        }
        result
    }
}

/// Whether the error may come from an idle connection that the agent has closed, or that ended with the machine.
fn may_be_stale(error: &TransportError) -> bool {
    matches!(error, TransportError::Closed { .. } | TransportError::Timeout { .. })
}
