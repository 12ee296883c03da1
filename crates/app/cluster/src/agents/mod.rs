//! Connects to the agents of a cluster's nodes, and explains why one does not answer.

pub mod gossip;

use std::ffi::OsStr;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use muster_api::{AGENT_PORT, ExecRequest};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_engine::{AgentLink, AgentLinks as _, LinkError, TransportLinks};
use muster_provider::{MachineState, Tags};
use muster_store::{IntentAction, NodeRecord, Store};
use muster_transport::{AgentClient, AgentEndpoint, ExecStream, TransportError};
use muster_types::{Generation, NodeName, Phase};

use crate::open::Opened;

/// Limit for store and provider to report the state of a node that does not answer.
const LOOK_TIMEOUT: Duration = Duration::from_secs(3);
const AT_ONCE: usize = 32;

/// Connects to the agents of one cluster.
pub struct Agents {
    links: TransportLinks,
    store: Arc<dyn Store>,
    providers: muster_engine::Providers,
}

/// Why a node cannot carry out a request.
#[derive(Debug, Clone, Default)]
pub struct NodeUnavailable {
    /// A sentence that names the node.
    message: String,
    /// What to do about it; may be empty.
    hint: String,
    /// Whether the reason comes from store and provider, instead of a guess from a connection error.
    is_known: bool,
    /// The node was taken out of the cluster, and the request has not started.
    pub is_gone: bool,
}

/// The state of a node that cannot answer, such as `is stopped`, with a hint.
struct State {
    is: String,
    hint: String,
    /// The node is no longer part of the cluster.
    is_gone: bool,
}

impl Agents {
    pub fn new(opened: &Opened) -> Result<Self, Failure> {
        Ok(Self { links: opened.links()?, store: Arc::clone(&opened.store), providers: opened.providers.clone() })
    }

    /// Returns a client for a node's agent. Does not wait for a node that is known to be stopped.
    pub async fn of(&self, node: &NodeRecord) -> Result<AgentClient, NodeUnavailable> {
        if node.phase == Phase::Stopped
            && let Some(state) = self.state(node).await
        {
            return Err(state.of(&node.name));
        }
        let Some(address) = node.addresses.first() else {
            let is = format!("is {} and has no address yet", node.phase);
            return Err(State { is, hint: "`muster status` shows what it is waiting for".to_owned(), is_gone: false }
                .of(&node.name));
        };
        Ok(self.links.clients().node(AgentEndpoint { node: node.name.clone(), address: (*address, AGENT_PORT).into() }))
    }

    /// Runs a command on a node. Nodes refuse requests with an outdated generation, so if a newer run on the cluster has
    /// started meanwhile, retries with its generation.
    pub async fn exec(
        &self,
        node: &NodeRecord,
        request: &ExecRequest,
        words: &[impl AsRef<OsStr> + Sync],
    ) -> Result<ExecStream, NodeUnavailable> {
        let client = self.of(node).await?;
        let mut known = Generation(0);
        loop {
            let error = match client.exec_words(request, words).await {
                Ok(stream) => return Ok(stream),
                Err(error) => error,
            };
            let newest = match error.refusal() {
                Some("stale_generation") => self.store.generation(&node.cluster).await.unwrap_or(known),
                _ => known,
            };
            if newest <= known {
                return Err(self.explain(node, &error).await);
            }
            self.links.clients().under(newest);
            known = newest;
        }
    }

    /// Why a node did not answer: the state of its machine if known, else the connection error.
    pub async fn explain(&self, node: &NodeRecord, error: &TransportError) -> NodeUnavailable {
        let state = if is_silence(error) { self.state(node).await } else { None };
        match state {
            Some(state) => state.of(&node.name),
            None => NodeUnavailable::from_error(error),
        }
    }

    /// Why a command on a node did not finish: the connection was lost, with or without an error.
    pub async fn explain_break(&self, node: &NodeRecord, error: Option<&TransportError>) -> NodeUnavailable {
        if let Some(error) = error.filter(|error| !is_silence(error)) {
            return NodeUnavailable::from_error(error);
        }
        let message = format!("{} disconnected before the command finished", node.name);
        match self.state(node).await {
            Some(State { is, hint, .. }) => {
                NodeUnavailable { message: format!("{message}: it {is}"), hint, is_known: true, is_gone: false }
            }
            None => NodeUnavailable {
                message,
                hint: "`muster status` shows its state".to_owned(),
                ..NodeUnavailable::default()
            },
        }
    }

    /// The state that prevents a node from answering, according to store and provider; `None` if they know of none.
    async fn state(&self, node: &NodeRecord) -> Option<State> {
        tokio::time::timeout(LOOK_TIMEOUT, self.look(node)).await.ok().flatten()
    }

    async fn look(&self, node: &NodeRecord) -> Option<State> {
        let state = |is: &str, hint: String| Some(State { is: is.to_owned(), hint, is_gone: false });
        let name = &node.name;
        let records = self.store.nodes(&node.cluster).await.ok()?;
        let Some(record) = records.iter().find(|record| record.name == *name) else {
            let hint = format!("`muster status {}` lists the nodes of the cluster", node.cluster);
            return Some(State { is: "was removed".to_owned(), hint, is_gone: true });
        };
        let orders = self.store.open_intents(&node.cluster).await.ok()?;
        if orders.iter().any(|order| order.node == *name && order.action == IntentAction::Remove) {
            return Some(State { is: "is being removed".to_owned(), hint: String::new(), is_gone: true });
        }
        let machines = self.providers.list(&Tags::new()).await.ok()?;
        let machine = machines.iter().find(|machine| Some(&machine.id) == record.machine.as_ref());
        match machine.map(|machine| machine.state) {
            None => state("has no machine", "`muster up` creates one".to_owned()),
            Some(MachineState::Stopped) => state("is stopped", format!("`muster node start {name}`")),
            Some(MachineState::Paused) => state("is paused", format!("`muster node start {name}`")),
            Some(MachineState::Removing) => state("is being removed", String::new()),
            Some(MachineState::Failed) => state("has failed", format!("`muster explain {name}` shows why")),
            Some(MachineState::Creating) => {
                state("is booting", "`muster status` shows what it is waiting for".to_owned())
            }
            Some(MachineState::Running) => match record.phase {
                phase @ (Phase::Creating | Phase::Booting | Phase::Joining) => {
                    state(&format!("is {phase}"), "`muster status` shows what it is waiting for".to_owned())
                }
                _ => None,
            },
        }
    }
}

/// Runs a call for each node that has a machine, several at once.
pub async fn on_each<'a, T, F>(
    links: &TransportLinks,
    records: &'a [NodeRecord],
    call: impl Fn(&'a NodeRecord, Arc<dyn AgentLink>) -> F,
) -> Vec<(&'a NodeRecord, Result<T, LinkError>)>
where
    F: Future<Output = Result<T, LinkError>>,
{
    let mut calls = Vec::new();
    for record in records.iter().filter(|record| record.machine.is_some()) {
        let call = record.addresses.first().map(|address| Box::pin(call(record, links.node(&record.name, *address))));
        calls.push(async move {
            match call {
                Some(call) => (record, call.await),
                None => (record, Err(LinkError::Unreachable { reason: "it has no address".to_owned() })),
            }
        });
    }
    stream::iter(calls).buffered(AT_ONCE).collect().await
}

/// Whether an error means that the node's agent did not answer: no connection, or the agent is not enrolled yet.
fn is_silence(error: &TransportError) -> bool {
    error.is_temporary() && error.refusal().is_none() || matches!(error, TransportError::NotEnrolled { .. })
}

impl State {
    fn of(self, node: &NodeName) -> NodeUnavailable {
        NodeUnavailable {
            message: format!("{node} {}", self.is),
            hint: self.hint,
            is_known: true,
            is_gone: self.is_gone,
        }
    }
}

impl NodeUnavailable {
    fn from_error(error: &TransportError) -> Self {
        Self { message: muster_stdx::chain(error), hint: error.hint().to_owned(), ..Self::default() }
    }

    /// Replaces the hint, unless the reason is known.
    pub fn or_else_hint(mut self, hint: String) -> Self {
        if !self.is_known {
            self.hint = hint;
        }
        self
    }
}

impl fmt::Display for NodeUnavailable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { message, hint, .. } = self;
        if hint.is_empty() { f.write_str(message) } else { write!(f, "{message}: {hint}") }
    }
}

impl From<NodeUnavailable> for Failure {
    fn from(NodeUnavailable { message, hint, .. }: NodeUnavailable) -> Self {
        Self::new(message, hint, ExitStatus::UNREACHABLE)
    }
}
