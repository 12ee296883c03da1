//! Measures a cluster once: the status and the load of all its nodes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use muster_api::{LOAD, StatusDocument};
use muster_cluster::agents::Agents;
use muster_cluster::context::Context;
use muster_cluster::documents::status;
use muster_cluster::open::Opened;
use muster_console::error::Failure;
use muster_types::{ClusterName, NodeName, Timestamp};
use serde::Serialize;

use super::series::{Load, Reading};

const AGENTS_PARALLEL_MAX: usize = 32;
const AGENT_TIMEOUT: Duration = Duration::from_secs(3);
/// Rates over shorter times would mostly show the work of measuring.
const READINGS_APART: Duration = Duration::from_secs(3);

/// Who needs a sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Health checks are not run.
    History,
    /// Health checks are run as for `muster status`.
    Viewer,
}

/// Serialised as the overview of a cluster.
#[derive(Debug, Serialize)]
pub(super) struct Sample {
    pub(super) at: Timestamp,
    pub(super) status: StatusDocument,
    pub(super) load: BTreeMap<NodeName, Load>,
    #[serde(skip)]
    pub(super) readings: BTreeMap<NodeName, Reading>,
    #[serde(skip)]
    pub(super) finished: Instant,
    #[serde(skip)]
    pub(super) took: Duration,
}

pub(super) async fn take(
    context: &Context,
    cluster: &ClusterName,
    last: Option<&Sample>,
    purpose: Purpose,
) -> Result<Sample, Failure> {
    let started = Instant::now();
    let opened = context.open(Some(cluster.as_str())).await?;
    let record = if purpose == Purpose::Viewer { opened.store.cluster(cluster).await? } else { None };
    let status = status::look(&opened, record, context).await?;
    let recent = last.filter(|last| last.readings.values().any(|reading| reading.at.elapsed() < READINGS_APART));
    let (load, readings) = match recent {
        Some(recent) => (recent.load.clone(), recent.readings.clone()),
        None => {
            let readings = read_load(&opened, &status).await?;
            (loads(last.map(|last| &last.readings), &readings), readings)
        }
    };
    Ok(Sample { at: Timestamp::now(), status, load, readings, finished: Instant::now(), took: started.elapsed() })
}

pub(super) fn loads(
    before: Option<&BTreeMap<NodeName, Reading>>,
    now: &BTreeMap<NodeName, Reading>,
) -> BTreeMap<NodeName, Load> {
    now.iter()
        .map(|(node, now)| (node.clone(), Load::between(before.and_then(|before| before.get(node)), now)))
        .collect()
}

/// Asks the agents that have just answered; the status already says why the others do not.
async fn read_load(opened: &Opened, status: &StatusDocument) -> Result<BTreeMap<NodeName, Reading>, Failure> {
    let mut nodes = opened.nodes().await?;
    nodes.retain(|node| status.nodes.iter().any(|seen| seen.name == node.name && seen.agent.is_some()));
    if nodes.is_empty() {
        return Ok(BTreeMap::new());
    }
    let agents = &Agents::new(opened)?;
    let asked = futures_util::stream::iter(nodes).map(|node| async move {
        let client = agents.of(&node).await.ok()?;
        let reply = tokio::time::timeout(AGENT_TIMEOUT, client.ask(&LOAD, &())).await.ok()?.ok()?;
        Some((node.name, Reading { at: Instant::now(), reply }))
    });
    Ok(asked.buffer_unordered(AGENTS_PARALLEL_MAX).filter_map(std::future::ready).collect().await)
}
