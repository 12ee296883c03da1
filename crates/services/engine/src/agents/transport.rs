//! Calls agents over mutual TLS through the provider's dialer.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use futures_util::{TryStreamExt as _, stream};
use muster_api::access::Endings;
use muster_api::{
    AGENT_PORT, AgentRoute, ApplyEvent, ApplyRequest, Check, CheckEvent, ExecExit, ExecRequest, FRAME_BYTES_MAX, Frame,
    FrameKind, JoinRequest, LogStream, StatusReply,
};
use muster_http_api::Duplex;
use muster_pki::Authority;
use muster_provider::Dialer;
use muster_stdx::chain;
use muster_store::StoreError;
use muster_transport::{
    AgentClient, AgentClients, AgentEndpoint, Credentials, EventStream, ExecStream, HandshakeFailure, Issuer, Renewals,
    TransportError,
};
use muster_types::{Generation, NodeName, Redacted, Timestamp};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt as _};

use crate::agents::link::{AgentLink, AgentLinks, Invitation, LinkError, LinkStream, RunEvent, RunInput};
use crate::agents::recent::RecentClients;
use crate::records::certificates::NodeCertificates;
use crate::{EngineError, Limits, Redactor};

/// Longer lines of a command's output are split.
const LINE_BYTES_MAX: usize = 8 << 10;

/// Connects to agents with the operator's certificate, and signs their certificates with the cluster's CA.
pub struct TransportLinks {
    clients: AgentClients,
    recent: Arc<RecentClients<AgentClient>>,
    redactor: Redactor,
    authority: Arc<Authority>,
    dialer: Arc<dyn Dialer>,
    certificates: Option<NodeCertificates>,
}

impl TransportLinks {
    /// `tickets`: the file that caches the tickets which nodes issue.
    pub fn new(
        authority: Arc<Authority>,
        dialer: Arc<dyn Dialer>,
        tickets: Option<PathBuf>,
    ) -> Result<Self, EngineError> {
        let identity = authority.operator().map_err(|source| EngineError::Identity { source: Box::new(source) })?;
        let credentials = Credentials {
            ca_pem: authority.trusted_pem().to_owned(),
            certificate_pem: identity.certificate_pem,
            key_pem: identity.key_pem,
            tickets,
        };
        let clients = AgentClients::new(&credentials, Arc::clone(&dialer));
        let clients = clients.map_err(|source| EngineError::Credentials { source: Box::new(source) })?;
        clients.renew_with(Arc::new(NodeIssuer(Arc::clone(&authority))));
        let recent = Arc::new(RecentClients::new());
        Ok(Self { clients, recent, redactor: Redactor::default(), authority, dialer, certificates: None })
    }

    /// Removes these secrets from the states and the results of checks that nodes report.
    #[must_use]
    pub fn redacting(self, redactor: Redactor) -> Self {
        Self { redactor, ..self }
    }

    /// Lets runs install certificates of named CAs.
    #[must_use]
    pub fn with_certificates(self, certificates: NodeCertificates) -> Self {
        Self { certificates: Some(certificates), ..self }
    }

    /// For commands that call agents outside a run.
    pub fn clients(&self) -> &AgentClients {
        &self.clients
    }
}

impl AgentLinks for TransportLinks {
    fn node(&self, name: &NodeName, address: IpAddr) -> Arc<dyn AgentLink> {
        let endpoint = AgentEndpoint { node: name.clone(), address: SocketAddr::new(address, AGENT_PORT) };
        Arc::new(TransportLink {
            client: self.recent.get(name, address, || self.clients.node(endpoint)),
            recent: Arc::clone(&self.recent),
            redactor: self.redactor.clone(),
            authority: Arc::clone(&self.authority),
            dialer: Arc::clone(&self.dialer),
        })
    }

    fn disconnect(&self, name: &NodeName) {
        self.recent.forget(name);
    }

    fn under(&self, generation: Generation) {
        self.clients.under(generation);
    }

    fn certificates(&self) -> Option<NodeCertificates> {
        self.certificates.clone()
    }

    fn endings(&self) -> Result<Endings, StoreError> {
        crate::endings::read(self.authority.documents())
    }

    fn store_derived_secrets(&self) {
        // This process hides them in any case, and the next call tries again.
        if let Err(error) = self.redactor.store_derived(self.authority.documents()) {
            tracing::warn!(error = chain(&error), "cannot store the values that derive from secrets");
        }
    }

    fn renewals(&self) -> Renewals {
        self.clients.renewals()
    }
}

struct NodeIssuer(Arc<Authority>);

impl Issuer for NodeIssuer {
    fn is_due(&self, not_after: Timestamp) -> bool {
        // No certificate outlasts its CA.
        not_after < Timestamp::now() + Limits::default().renew_before && not_after < self.0.not_after()
    }

    fn sign(&self, node: &NodeName, request_pem: &str) -> Result<String, String> {
        self.0.sign_node(request_pem, node).map_err(|error| chain(&error))
    }
}

struct TransportLink {
    client: AgentClient,
    recent: Arc<RecentClients<AgentClient>>,
    redactor: Redactor,
    authority: Arc<Authority>,
    dialer: Arc<dyn Dialer>,
}

impl TransportLink {
    fn sign(&self, request_pem: &str) -> Result<String, String> {
        let signed = self.authority.sign_node(request_pem, &self.client.endpoint().node);
        signed.map_err(|error| chain(&error))
    }
}

#[async_trait]
impl AgentLink for TransportLink {
    async fn status(&self) -> Result<StatusReply, LinkError> {
        Ok(self.redactor.clean_status(self.client.status().await?))
    }

    async fn look(&self) -> Result<StatusReply, LinkError> {
        Ok(self.redactor.clean_status(self.client.look().await?))
    }

    async fn enrol(&self, token: &Redacted<String>) -> Result<(), LinkError> {
        let sign = |request: &str| self.authority.enrol_node(request, &self.client.endpoint().node);
        self.client.enrol(token, |offer| sign(&offer.csr).map_err(|error| chain(&error))).await.map_err(LinkError::from)
    }

    async fn join(&self, invitation: &Invitation) -> Result<StatusReply, LinkError> {
        let keys = self.authority.gossip_keys().map_err(|error| LinkError::Untrusted { reason: chain(&error) })?;
        let Invitation { generation, place, contacts } = invitation.clone();
        let contacts = contacts.into_iter().map(|address| SocketAddr::new(address, place.port)).collect();
        let status = self.client.join(&JoinRequest { generation, keys, place, contacts }).await?;
        Ok(self.redactor.clean_status(status))
    }

    async fn renew(&self) -> Result<(), LinkError> {
        self.client.renew(|offer| self.sign(&offer.csr)).await.map_err(LinkError::from)
    }

    async fn apply(&self, request: &ApplyRequest) -> Result<LinkStream<ApplyEvent>, LinkError> {
        // The configuration may close the way that this connection has taken.
        self.recent.forget(&self.client.endpoint().node);
        Ok(items(self.client.apply(request).await?))
    }

    async fn put_content(&self, body: Vec<u8>) -> Result<(), LinkError> {
        self.client.put_content(body).await.map_err(LinkError::from)
    }

    async fn offer_package_route(&self) -> Result<Box<dyn Duplex>, LinkError> {
        Ok(Box::new(self.client.offer_package_route().await?))
    }

    async fn checks(&self, checks: &[Check]) -> Result<LinkStream<CheckEvent>, LinkError> {
        let redactor = self.redactor.clone();
        Ok(Box::pin(items(self.client.checks(checks).await?).map_ok(move |event| redactor.clean_check(event))))
    }

    async fn run(&self, command: &str, input: RunInput<'_>) -> Result<LinkStream<RunEvent>, LinkError> {
        let unreadable = |error: std::io::Error| LinkError::Untrusted { reason: error.to_string() };
        let mut input: Box<dyn AsyncRead + Send + Unpin> = match input {
            RunInput::Nothing => Box::new(tokio::io::empty()),
            RunInput::Secret(text) => Box::new(text.expose().as_bytes()),
            RunInput::File(path) => Box::new(fs_err::tokio::File::open(path).await.map_err(unreadable)?),
        };
        let mut stream = self.client.exec(&by_shell(command)).await?;
        let mut chunk = vec![0; FRAME_BYTES_MAX];
        while let length @ 1.. = input.read(&mut chunk).await.map_err(unreadable)? {
            stream.send(Frame::new(FrameKind::Stdin, chunk[..length].to_vec())).await?;
        }
        stream.send(Frame::new(FrameKind::StdinClosed, "")).await?;
        Ok(Command::new(stream).events())
    }

    async fn ping(&self) -> Result<(), LinkError> {
        let address = self.client.endpoint().address.ip();
        self.dialer.ping(address).await.map_err(|error| LinkError::Unreachable { reason: error.to_string() })
    }

    async fn call(&self, route: &AgentRoute<Value, Value>, request: &Value) -> Result<Value, LinkError> {
        self.client.ask(route, request).await.map_err(LinkError::from)
    }
}

fn by_shell(command: &str) -> ExecRequest {
    let command = ["/bin/sh", "-c", command].map(str::to_owned).into();
    ExecRequest { command, env: BTreeMap::new(), cwd: None, user: None, tty: None }
}

/// A command on a node, whose output is read line by line.
struct Command {
    stream: ExecStream,
    out: Vec<u8>,
    err: Vec<u8>,
    ready: VecDeque<RunEvent>,
}

impl Command {
    fn new(stream: ExecStream) -> Self {
        Self { stream, out: Vec::new(), err: Vec::new(), ready: VecDeque::new() }
    }

    fn events(self) -> LinkStream<RunEvent> {
        Box::pin(stream::unfold(Some(self), |command| async {
            let mut command = command?;
            match command.next().await {
                Ok(RunEvent::Ended { code }) => Some((Ok(RunEvent::Ended { code }), None)),
                Ok(event) => Some((Ok(event), Some(command))),
                Err(error) => Some((Err(error), None)),
            }
        }))
    }

    async fn next(&mut self) -> Result<RunEvent, LinkError> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Ok(event);
            }
            let ended = || LinkError::Unreachable {
                reason: "the connection was closed before the command finished".to_owned(),
            };
            let frame = self.stream.recv().await?.ok_or_else(ended)?;
            match frame.kind {
                FrameKind::Stdout => lines(&mut self.out, &frame.payload, LogStream::Stdout, &mut self.ready),
                FrameKind::Stderr => lines(&mut self.err, &frame.payload, LogStream::Stderr, &mut self.ready),
                FrameKind::Exit => {
                    // The last line may have no line break.
                    for (rest, stream) in [(&mut self.out, LogStream::Stdout), (&mut self.err, LogStream::Stderr)] {
                        if !rest.is_empty() {
                            lines(rest, b"\n", stream, &mut self.ready);
                        }
                    }
                    let exit: ExecExit = serde_json::from_slice(&frame.payload).map_err(|error| {
                        LinkError::Untrusted { reason: format!("cannot parse the exit status of the command: {error}") }
                    })?;
                    if let Some(text) = exit.error {
                        self.ready.push_back(RunEvent::Output { stream: LogStream::Stderr, text });
                    }
                    self.ready.push_back(RunEvent::Ended { code: exit.code });
                }
                _ => {}
            }
        }
    }
}

/// Extracts complete lines; a line that is too long is split.
fn lines(rest: &mut Vec<u8>, more: &[u8], stream: LogStream, ready: &mut VecDeque<RunEvent>) {
    for part in more.split_inclusive(|byte| *byte == b'\n') {
        rest.extend_from_slice(part);
        if rest.ends_with(b"\n") || rest.len() >= LINE_BYTES_MAX {
            let text = String::from_utf8_lossy(rest).trim_end_matches('\n').to_owned();
            rest.clear();
            ready.push_back(RunEvent::Output { stream, text });
        }
    }
}

fn items<T: serde::de::DeserializeOwned + Send + 'static>(events: EventStream<T>) -> LinkStream<T> {
    Box::pin(stream::unfold(Some(events), |events| async {
        let mut events = events?;
        match events.next().await {
            Ok(Some(item)) => Some((Ok(item), Some(events))),
            Ok(None) => None,
            Err(error) => Some((Err(LinkError::from(error)), None)),
        }
    }))
}

impl From<TransportError> for LinkError {
    fn from(error: TransportError) -> Self {
        let temporary = error.is_temporary();
        match error {
            TransportError::NotEnrolled { .. } => Self::NotEnrolled,
            TransportError::Expired { .. } => Self::Expired,
            TransportError::Refused { error, .. } => {
                Self::Refused { code: error.code, message: error.message, hint: error.hint, temporary }
            }
            // The node is who it should be, and a new machine would not help.
            TransportError::Handshake { source: HandshakeFailure::Clock, .. } => Self::Refused {
                code: "clock".to_owned(),
                message: chain(&error),
                hint: error.hint().to_owned(),
                temporary,
            },
            error if temporary => Self::Unreachable { reason: chain(&error) },
            error => Self::Untrusted { reason: chain(&error) },
        }
    }
}
