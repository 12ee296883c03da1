//! Simulates the connections to nodes, which are slow, and may lose requests and answers.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use async_trait::async_trait;
use muster_api::{AgentRoute, ApplyEvent, ApplyRequest, Check, CheckEvent, StatusReply};
use muster_cloud_sim::dice::Dice;
use muster_cloud_sim::life::Life;
use muster_engine::{AgentLink, AgentLinks, LinkError, LinkStream, RunEvent, RunInput};
use muster_provider::fake::Edge;
use muster_provider::{Dialer, Login};
use muster_types::{MachineId, NodeName, Redacted};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::net::TcpStream;

use super::ordering::stagger;
use crate::support::Agents;

/// The messages that the network loses.
#[derive(Default)]
pub(crate) struct Losses {
    /// One of so many calls loses its request or its answer.
    pub(crate) once_in: Option<usize>,
    /// The nodes to which that has happened.
    pub(crate) nodes: BTreeSet<NodeName>,
}

/// Only logs in, since the engine reaches agents through its links.
pub(crate) struct LoginDialer(pub(crate) Agents);

#[async_trait]
impl Dialer for LoginDialer {
    async fn log_in_anew(&self, machine: &MachineId) -> std::io::Result<Login> {
        if self.0.accepts_login(machine) {
            Ok(Login::Complete)
        } else {
            Err(std::io::ErrorKind::ConnectionRefused.into())
        }
    }

    async fn connect(&self, address: SocketAddr) -> std::io::Result<TcpStream> {
        Err(std::io::Error::other(format!("nobody dials {address} here")))
    }

    async fn ping(&self, address: IpAddr) -> std::io::Result<()> {
        Err(std::io::Error::other(format!("nobody pings {address} here")))
    }
}

/// The connections of one process.
#[derive(Clone)]
pub(crate) struct Links {
    pub(crate) agents: Agents,
    pub(crate) dice: Dice,
    pub(crate) life: Life,
    pub(crate) losses: Arc<Mutex<Losses>>,
}

impl AgentLinks for Links {
    fn node(&self, name: &NodeName, address: IpAddr) -> Arc<dyn AgentLink> {
        Arc::new(Link { inner: self.agents.node(name, address), node: name.clone(), links: self.clone() })
    }
}

struct Link {
    inner: Arc<dyn AgentLink>,
    node: NodeName,
    links: Links,
}

impl Link {
    async fn send<R: Send>(
        &self,
        what: &'static str,
        call: impl Future<Output = Result<R, LinkError>> + Send,
    ) -> Result<R, LinkError> {
        let Links { dice, life, losses, .. } = &self.links;
        let slow = async {
            tokio::time::sleep(dice.milliseconds(50)).await;
            let is_lost = losses.lock().once_in.is_some_and(|calls| dice.once_in(calls));
            if !is_lost {
                return call.await;
            }

            losses.lock().nodes.insert(self.node.clone());
            if dice.edge() == Edge::After {
                drop(call.await);
            }
            Err(LinkError::Unreachable { reason: "connection reset".to_owned() })
        };
        stagger(&self.node).await;
        life.call(what, slow).await
    }
}

#[async_trait]
impl AgentLink for Link {
    async fn status(&self) -> Result<StatusReply, LinkError> {
        self.send("agent status", self.inner.status()).await
    }

    async fn enrol(&self, token: &Redacted<String>) -> Result<(), LinkError> {
        self.send("enrol", self.inner.enrol(token)).await
    }

    async fn renew(&self) -> Result<(), LinkError> {
        self.send("renew certificate", self.inner.renew()).await
    }

    async fn apply(&self, request: &ApplyRequest) -> Result<LinkStream<ApplyEvent>, LinkError> {
        self.send("apply", self.inner.apply(request)).await
    }

    async fn checks(&self, checks: &[Check]) -> Result<LinkStream<CheckEvent>, LinkError> {
        self.send("checks", self.inner.checks(checks)).await
    }

    #[expect(clippy::disallowed_methods, reason = "it passes the call on")]
    async fn run(&self, command: &str, input: RunInput<'_>) -> Result<LinkStream<RunEvent>, LinkError> {
        self.send("run", self.inner.run(command, input)).await
    }

    async fn ping(&self) -> Result<(), LinkError> {
        self.send("ping", self.inner.ping()).await
    }

    async fn call(&self, route: &AgentRoute<Value, Value>, request: &Value) -> Result<Value, LinkError> {
        self.send(route.subject, self.inner.call(route, request)).await
    }
}
