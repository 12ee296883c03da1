//! The document of `muster ls`.

use muster_console::error::Failure;
use muster_console::output::{VERSION, Version};
use muster_store::Expiry;
use muster_types::{ClusterName, Phase, Timestamp};
use schemars::JsonSchema;
use serde::Serialize;

use crate::context::Context;
use crate::expiry::process;
use crate::file::saved_files;

/// The list of clusters.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Document {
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
    #[serde(skip)]
    pub term: Option<Expiry>,
}

pub async fn document(context: &Context) -> Result<Document, Failure> {
    let store = context.store()?;
    let mut clusters = Vec::new();
    let mut has_ends = false;
    for cluster in store.clusters().await? {
        has_ends |= cluster.term.is_some();
        let nodes = store.nodes(&cluster.name).await?;
        clusters.push(ListedCluster {
            provider: cluster.provider_names(),
            name: cluster.name,
            ready: nodes.iter().filter(|node| node.phase == Phase::Ready).count(),
            nodes: nodes.len(),
            state: if cluster.removing { "removing" } else { "up" },
            created_at: cluster.created_at,
            file: saved_files::shown(&cluster.file, context),
            ends_at: cluster.term.and_then(|term| term.ends_at),
            idle_ms: cluster.term.and_then(|term| term.idle_ms),
            term: cluster.term,
        });
    }
    if has_ends {
        process::ensure(&context.paths)?;
    }
    Ok(Document { version: VERSION, clusters })
}
