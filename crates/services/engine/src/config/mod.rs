//! Defines the configuration of an engine.

pub(crate) mod clock;

use std::sync::Arc;
use std::time::Duration;

use muster_api::Event;
use muster_plan::Policy;
use muster_store::{LeaseHolder, Store};
use tokio::sync::mpsc;

use crate::Limits;
use crate::agents::link::AgentLinks;
use crate::compile::redact::Redactor;
use crate::config::clock::Clock;
use crate::providers::Providers;

/// The components and settings of an engine.
#[derive(Clone)]
pub struct EngineConfig {
    pub store: Arc<dyn Store>,
    /// All providers that the cluster has ever had, and those of its file.
    pub providers: Providers,
    /// The cluster's CA certificate, which is installed on new machines.
    pub ca_pem: String,
    /// The CA with which the cluster was created; it identifies the cluster across rotations.
    pub first_ca_pem: String,
    pub links: Arc<dyn AgentLinks>,
    pub holder: LeaseHolder,
    /// How many machines are created, started or removed at once; the limit of each provider applies, too.
    pub concurrency_max: usize,
    /// Receives the events of runs. A slow receiver slows the run down; a closed one is ignored.
    pub events: mpsc::Sender<Event>,
    pub limits: Limits,
    /// Used to check how much time is left of the lease.
    pub clock: Arc<dyn Clock>,
    pub policy: Policy,
    pub drain: Drain,
    /// Removes secrets from events, records and results.
    pub redactor: Redactor,
}

impl EngineConfig {
    /// How many agents are queried at once, so that the time limit of a query is not spent on waiting for a connection.
    pub(crate) async fn queries_max(&self) -> usize {
        self.providers.dialer().connects_max().await.unwrap_or(self.limits.agents_max)
    }
}

/// Whether nodes are drained before they are removed, and for how long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Drain {
    /// As their recipes declare.
    #[default]
    AsDeclared,
    Within(Duration),
    /// They are removed at once, even if the configuration of other nodes still refers to them.
    Skip,
}
