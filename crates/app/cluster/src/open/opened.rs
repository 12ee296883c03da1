//! Defines an open cluster, and creates its engines and its connections to agents.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use muster_api::Event;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::report::Reporter;
use muster_engine::certificates::NodeCertificates;
use muster_engine::{
    AgentLinks, Drain, Engine, EngineConfig, Limits, Providers, Redactor, SystemClock, TransportLinks,
};
use muster_pki::Authority;
use muster_plan::Policy;
use muster_store::Documents;
use muster_store::{NodeRecord, Store};
use muster_types::{ClusterName, Generation, NodeName, natural_order};
use tokio::sync::mpsc;

use crate::open::no_agents::NoAgents;
use crate::state::backlog;
use crate::store::holder::holder;

/// Capacity of the event channel; a slow terminal slows down the run, but loses no events.
const EVENTS_MAX: usize = 1024;

/// An open cluster, with everything that commands need to reach its machines.
#[derive(Clone)]
pub struct Opened {
    pub name: ClusterName,
    /// For its caches and locks.
    pub folder: PathBuf,
    pub store: Arc<dyn Store>,
    pub providers: Providers,
    /// `None` before the first `up`, and where the keys were lost.
    pub authority: Option<Arc<Authority>>,
    /// Those of named CAs.
    pub certificates: NodeCertificates,
    /// The documents next to its keys.
    pub(crate) pki: Documents,
    /// The generation of the last lease; agents refuse orders with an older one.
    pub generation: Generation,
    /// Has the values that must not appear in any output.
    pub(crate) redactor: Redactor,
    /// The nodes that runs leave out because they are away.
    pub away: BTreeSet<NodeName>,
    /// For warnings about the names in node sets.
    pub(crate) reporter: Arc<dyn Reporter>,
}

/// Settings of an engine.
pub struct EngineOptions {
    /// Maximum number of machines processed in parallel.
    pub parallel: usize,
    pub policy: Policy,
    pub drain: Drain,
}

/// An engine with the channel of its events.
pub struct Ready {
    pub engine: Engine,
    pub events: mpsc::Receiver<Event>,
}

impl Opened {
    /// Connections to the cluster's agents.
    pub fn links(&self) -> Result<TransportLinks, Failure> {
        let links = TransportLinks::new(
            Arc::clone(self.authority()?),
            self.providers.dialer(),
            Some(self.folder.join("tickets")),
        )?;
        links.under(self.generation);
        Ok(links.redacting(self.redactor()).with_certificates(self.certificates.clone()))
    }

    /// The cluster's CA, which signs certificates and orders.
    pub fn authority(&self) -> Result<&Arc<Authority>, Failure> {
        let message = "the keys of the cluster are missing";
        let hint = "create the cluster with `muster up FILE`, or restore the keys with `muster state restore BACKUP`";
        self.authority.as_ref().ok_or_else(|| Failure::new(message, hint, ExitStatus::FAILED))
    }

    /// Creates an engine for this cluster, and the channel of its events.
    pub fn engine(&self, command: &str, orders: EngineOptions) -> Result<Ready, Failure> {
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        let (ca_pem, links): (String, Arc<dyn AgentLinks>) = match &self.authority {
            Some(authority) => (authority.trusted_pem().to_owned(), Arc::new(self.links()?)),
            None => (String::new(), Arc::new(NoAgents)),
        };
        let mut policy = orders.policy;
        let named = policy.only.clone().unwrap_or_default();
        policy.away = &(&self.away - &named) - &policy.replace;
        if policy.excluded.is_none() {
            // What `--limit` has left out stays so, unless this command names it.
            policy.excluded = Some(&backlog::excluded(&self.pki)? - &named);
        }
        let engine = Engine::new(EngineConfig {
            store: Arc::clone(&self.store),
            providers: self.providers.clone(),
            ca_pem,
            first_ca_pem: self.authority.as_ref().map(|it| it.first_pem().to_owned()).unwrap_or_default(),
            links,
            holder: holder(&format!("muster {command}"))?,
            concurrency_max: orders.parallel,
            events: sender,
            limits: limits()?,
            clock: Arc::new(SystemClock),
            policy,
            drain: orders.drain,
            redactor: self.redactor(),
        });
        Ok(Ready { engine, events })
    }

    /// The nodes that `--limit` has left out, and those that are away.
    pub fn excluded(&self) -> Result<BTreeSet<NodeName>, Failure> {
        Ok(&backlog::excluded(&self.pki)? | &self.away)
    }

    /// A filter that removes the cluster's secrets from output.
    pub fn redactor(&self) -> Redactor {
        self.redactor.clone()
    }

    pub async fn nodes(&self) -> Result<Vec<NodeRecord>, Failure> {
        let mut nodes = self.store.nodes(&self.name).await?;
        nodes.sort_by(|a, b| natural_order(a.name.as_str(), b.name.as_str()));
        Ok(nodes)
    }
}

impl EngineOptions {
    /// The options of a command whose `--allow-destroy` names these nodes.
    pub fn allowing_destroy(nodes: impl IntoIterator<Item = muster_types::NodeName>) -> Self {
        Self { policy: Policy { allow_destroy: nodes.into_iter().collect(), ..Policy::default() }, ..Self::default() }
    }
}

impl Default for EngineOptions {
    fn default() -> Self {
        Self { parallel: 32, policy: Policy::default(), drain: Drain::default() }
    }
}

fn limits() -> Result<Limits, Failure> {
    let Some(text) = std::env::var("MUSTER_ROLLOUT_WATCH").ok().filter(|text| !text.is_empty()) else {
        return Ok(Limits::default());
    };
    let watch = muster_doc::scalar::duration(&text)
        .ok_or_else(|| Failure::usage("MUSTER_ROLLOUT_WATCH is not a time", "write it as in `30s`"))?;
    Ok(Limits { watch, ..Limits::default() })
}
