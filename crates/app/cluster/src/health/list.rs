//! The document of `muster ls`.

use muster_api::{Condition, HealthState};
use muster_app::document::{VERSION, Version};
use muster_app::error::Failure;
use muster_store::Expiry;
use muster_types::{ClusterName, Phase, ResourceKind, Timestamp};
use schemars::JsonSchema;
use serde::Serialize;

use crate::context::Context;
use crate::file::saved_files;
use crate::resources::deadlines;
use crate::state::health_record;
use crate::store::reaper;

/// The list of clusters.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ClusterList {
    version: Version,
    pub clusters: Vec<ListedCluster>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct ListedCluster {
    pub name: ClusterName,
    /// Several are separated by commas.
    pub provider: String,
    /// How many of its nodes are ready.
    pub ready: usize,
    pub nodes: usize,
    /// `up` or `removing`.
    pub state: &'static str,
    pub created_at: Timestamp,
    /// The file that it was created from.
    pub file: String,
    /// When the cluster expires.
    ends_at: Option<Timestamp>,
    /// The cluster also expires when it was not used for this long.
    idle_ms: Option<u64>,
    /// The worst state at the last observation; `unknown` if there was none since the cluster was last changed.
    pub health: HealthState,
    /// When `muster status` or the controller made that observation.
    pub observed_at: Option<Timestamp>,
    /// The resources that need attention.
    pub conditions: Vec<Condition>,
    #[serde(skip)]
    pub term: Option<Expiry>,
}

pub async fn list(context: &Context) -> Result<ClusterList, Failure> {
    let store = context.store()?;
    let mut clusters = Vec::new();
    let mut has_ends = false;
    for cluster in store.clusters().await? {
        has_ends |= cluster.term.is_some();
        let nodes = store.nodes(&cluster.name).await?;
        let known = health_record::last_known(&*store, &cluster).await?;
        let observed_at = known.as_ref().map(|known| known.at);
        let mut conditions = known.map(|known| known.conditions).unwrap_or_default();
        // Only nodes know how long they have been idle; everything else about the expiry is in the store.
        let counts_use = cluster.term.is_some_and(|term| term.idle_ms.is_some());
        if let Some(expiry) =
            deadlines::of_expiry(&cluster, None, context).filter(|found| found.needs_attention() || !counts_use)
        {
            conditions.retain(|condition| condition.kind != ResourceKind::Expiry);
            conditions.push(expiry);
        }
        let is_down =
            |node: &str| conditions.iter().any(|found| found.key() == (ResourceKind::Node, node) && found.is_outage());
        let ready = nodes.iter().filter(|node| node.phase == Phase::Ready && !is_down(node.name.as_str())).count();
        conditions.retain(Condition::needs_attention);
        let otherwise = match observed_at {
            _ if nodes.iter().all(|node| node.phase == Phase::Stopped) => HealthState::Inactive,
            None => HealthState::Unknown,
            _ if nodes.iter().all(|node| matches!(node.phase, Phase::Ready | Phase::Stopped)) => HealthState::Healthy,
            _ => HealthState::Changing,
        };
        clusters.push(ListedCluster {
            provider: cluster.provider_names(),
            name: cluster.name,
            ready,
            nodes: nodes.len(),
            state: if cluster.removing { "removing" } else { "up" },
            created_at: cluster.created_at,
            file: saved_files::shown(&cluster.file, context),
            ends_at: cluster.term.and_then(|term| term.ends_at),
            idle_ms: cluster.term.and_then(|term| term.idle_ms),
            health: conditions.iter().map(|condition| condition.state).max().unwrap_or(otherwise),
            observed_at,
            conditions,
            term: cluster.term,
        });
    }
    if has_ends {
        reaper::ensure(&context.paths)?;
    }
    Ok(ClusterList { version: VERSION, clusters })
}

muster_app::documents! {
    /// Those whose types belong to this crate.
    pub const DOCUMENTS:
    "ls" => ClusterList,
}
