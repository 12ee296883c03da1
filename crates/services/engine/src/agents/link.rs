//! Defines the trait through which the engine calls agents, so that each can be tested without the other.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;

use async_trait::async_trait;
use futures_util::Stream;
use muster_api::access::Endings;
use muster_api::{AgentRoute, ApplyEvent, ApplyRequest, Check, CheckEvent, GossipConfig, LogStream, StatusReply};
use muster_http_api::Duplex;
use muster_store::StoreError;
use muster_transport::Renewals;
use muster_types::{Generation, NodeName, Redacted};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::records::certificates::NodeCertificates;

/// Why a request to an agent failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// Temporary: the machine may be starting, or its network may be down.
    #[error("{reason}")]
    Unreachable { reason: String },
    /// It answers with a self-signed certificate.
    #[error("it has not joined yet")]
    NotEnrolled,
    /// It answers, but its certificate has expired; only a renewal is possible.
    #[error("its certificate has expired")]
    Expired,
    #[error("{message}")]
    Refused { code: String, message: String, hint: String, temporary: bool },
    /// Its identity cannot be verified, or its replies cannot be parsed. Retrying does not help.
    #[error("{reason}")]
    Untrusted { reason: String },
}

impl LinkError {
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Unreachable { .. } => true,
            Self::Refused { temporary, .. } => *temporary,
            Self::NotEnrolled | Self::Expired | Self::Untrusted { .. } => false,
        }
    }

    /// Whether the agent has to be upgraded for this request, or is newer than this program.
    pub fn is_other_protocol(&self) -> bool {
        self.is_refused(muster_api::upgrade::OTHER_PROTOCOL)
    }

    /// Whether the agent refused with this code.
    pub fn is_refused(&self, expected: &str) -> bool {
        matches!(self, Self::Refused { code, .. } if code == expected)
    }
}

/// What a node needs to join the gossip, besides the cluster's keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invitation {
    pub generation: Generation,
    pub place: GossipConfig,
    /// Seed nodes; empty for the first member.
    pub contacts: Vec<IpAddr>,
}

/// The standard input of a command on a node.
#[derive(Debug, Clone, Copy)]
pub enum RunInput<'a> {
    Nothing,
    Secret(&'a Redacted<String>),
    /// A file of this machine.
    File(&'a Path),
}

/// An event from a command on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RunEvent {
    /// One line, without the line break.
    Output {
        stream: LogStream,
        text: String,
    },
    Ended {
        code: i32,
    },
}

/// Ends with `None`; an error is the last item.
pub type LinkStream<T> = Pin<Box<dyn Stream<Item = Result<T, LinkError>> + Send>>;

/// The agent of one node at one address.
#[async_trait]
pub trait AgentLink: Send + Sync {
    async fn status(&self) -> Result<StatusReply, LinkError>;

    /// The same, after the agent has compared the node with its configuration.
    async fn look(&self) -> Result<StatusReply, LinkError> {
        self.status().await
    }

    /// Verifies the node's proof, signs its key, and sends the certificate. Can be repeated after a lost reply.
    async fn enrol(&self, token: &Redacted<String>) -> Result<(), LinkError>;

    /// Makes the node join the gossip; returns its status after that.
    async fn join(&self, _invitation: &Invitation) -> Result<StatusReply, LinkError> {
        self.status().await
    }

    /// Renews the node's certificate.
    async fn renew(&self) -> Result<(), LinkError>;

    async fn apply(&self, request: &ApplyRequest) -> Result<LinkStream<ApplyEvent>, LinkError>;

    /// Sends encoded pieces of content. The caller sets the time limit.
    async fn put_content(&self, _body: Vec<u8>) -> Result<(), LinkError> {
        Err(LinkError::Untrusted { reason: "it cannot receive files".to_owned() })
    }

    /// Opens a connection over which the node may ask for a package server.
    async fn offer_package_route(&self) -> Result<Box<dyn Duplex>, LinkError> {
        Err(LinkError::Untrusted { reason: "it cannot use a route".to_owned() })
    }

    async fn checks(&self, checks: &[Check]) -> Result<LinkStream<CheckEvent>, LinkError>;

    /// Runs a shell command on the node; its exit is the last item. Dropping the stream kills it and all its child processes.
    /// Callers use `NodeScript`, which has a time limit.
    async fn run(&self, command: &str, input: RunInput<'_>) -> Result<LinkStream<RunEvent>, LinkError>;

    /// One ICMP echo; the caller sets the time limit.
    async fn ping(&self) -> Result<(), LinkError>;

    /// Sends a request to a route of any part of the agent; callers use `ask`, which knows the types.
    async fn call(&self, route: &AgentRoute<Value, Value>, _request: &Value) -> Result<Value, LinkError> {
        Err(LinkError::Unreachable { reason: format!("it cannot be asked for {}", route.subject) })
    }
}

impl dyn AgentLink {
    /// Sends a request to a route of any part of the agent.
    pub async fn ask<Q, R>(&self, route: &AgentRoute<Q, R>, request: &Q) -> Result<R, LinkError>
    where
        Q: Serialize + Sync + ?Sized,
        R: DeserializeOwned,
    {
        let invalid = |error: serde_json::Error| {
            let reason = format!("cannot parse its answer about {}: {error}", route.subject);
            LinkError::Untrusted { reason }
        };
        let request = serde_json::to_value(request).map_err(invalid)?;
        serde_json::from_value(self.call(&route.retyped(), &request).await?).map_err(invalid)
    }
}

/// Creates links to the agents of a cluster.
pub trait AgentLinks: Send + Sync {
    /// The link may use a connection that another link has opened a moment ago.
    fn node(&self, name: &NodeName, address: IpAddr) -> Arc<dyn AgentLink>;

    /// Makes later links to this node open a new connection. A firewall lets an open one pass, so only a new one proves
    /// that the node can be reached.
    fn disconnect(&self, _name: &NodeName) {}

    /// Sets the generation under which requests are sent from now on.
    fn under(&self, _generation: Generation) {}

    /// The certificates of named CAs, if the state has access to these.
    fn certificates(&self) -> Option<NodeCertificates> {
        None
    }

    /// The people whose access has ended.
    fn endings(&self) -> Result<Endings, StoreError> {
        Ok(Endings::default())
    }

    /// Stores what templates have computed from secrets so far. Called before nodes get it, since they may print it later.
    fn store_derived_secrets(&self) {}

    /// The certificates that these links have renewed by themselves, or failed to.
    fn renewals(&self) -> Renewals {
        Renewals::new()
    }
}

pub(crate) type Replies = BTreeMap<NodeName, Result<StatusReply, LinkError>>;

/// The agents by node. A link is kept, so that several requests need only one TLS handshake.
pub(crate) type Agents = BTreeMap<NodeName, Arc<dyn AgentLink>>;
