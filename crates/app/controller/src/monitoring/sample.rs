//! Measures a cluster once: the status and the load of all its nodes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use muster_api::{LOAD_FOR_CONTROLLER, StatusDocument};
use muster_app::error::Failure;
use muster_cluster::agents::Agents;
use muster_cluster::context::Context;
use muster_cluster::health::{self, Checks, HEALTH_NODES_MAX};
use muster_cluster::open::Opened;
use muster_cluster::state::health_record::Recorder;
use muster_types::{ClusterName, NodeName, Timestamp};
use schemars::JsonSchema;
use serde::Serialize;

use super::series::{Load, Reading};

const AGENTS_PARALLEL_MAX: usize = 32;
const AGENT_TIMEOUT: Duration = Duration::from_secs(3);
/// Rates over shorter times would mostly show the work of measuring.
const READINGS_APART: Duration = Duration::from_secs(3);
/// The time between two runs of the health checks, in small and in large clusters.
const CHECKS_APART: [Duration; 2] = [Duration::from_mins(1), Duration::from_mins(5)];

/// Who needs a sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Health checks are run when they are due.
    History,
    /// Health checks are run as for `muster status`.
    Viewer,
}

/// The status and the load of all nodes at one time.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Overview")]
pub(super) struct Sample {
    pub(super) at: Timestamp,
    pub(super) status: StatusDocument,
    /// The existing host of each node that has one, as the cluster file or its inventory names it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    hosts: BTreeMap<NodeName, String>,
    pub(super) load: BTreeMap<NodeName, Load>,
    #[serde(skip)]
    pub(super) readings: BTreeMap<NodeName, Reading>,
    #[serde(skip)]
    pub(super) finished: Instant,
    #[serde(skip)]
    pub(super) took: Duration,
    #[serde(skip)]
    checks_due: Instant,
}

pub(super) async fn take(
    context: &Context,
    cluster: &ClusterName,
    last: Option<&Sample>,
    purpose: Purpose,
) -> Result<Sample, Failure> {
    let started = Instant::now();
    let opened = open(context, cluster).await?;
    let mut checks_due = last.map_or(started, |last| last.checks_due);
    let checks = match purpose {
        // Also for viewers: while there are some, the history uses their samples.
        _ if checks_due <= started && (last.is_some() || purpose == Purpose::History) => Checks::Run,
        Purpose::Viewer => Checks::NodesIfSmall,
        Purpose::History => Checks::Skip,
    };
    let status = health::observe(&opened, checks, context).await?;
    if checks == Checks::Run {
        checks_due = started + CHECKS_APART[usize::from(status.nodes.len() > HEALTH_NODES_MAX)];
    }
    let recent = last.filter(|last| last.readings.values().any(|reading| reading.at.elapsed() < READINGS_APART));
    let (load, readings) = match recent {
        Some(recent) => (recent.load.clone(), recent.readings.clone()),
        None => {
            let readings = read_load(&opened, &status).await?;
            (loads(last.map(|last| &last.readings), &readings), readings)
        }
    };
    Ok(Sample {
        at: Timestamp::now(),
        status,
        hosts: opened.host_names().await?,
        load,
        readings,
        finished: Instant::now(),
        took: started.elapsed(),
        checks_due,
    })
}

/// It is a change of health, too, if a cluster can no longer be opened.
async fn open(context: &Context, cluster: &ClusterName) -> Result<Opened, Failure> {
    let opened = context.open(Some(cluster.as_str())).await;
    if let Err(failure) = &opened {
        let (store, reason) = (context.store()?, failure.message());
        if let Some(record) = store.cluster(cluster).await? {
            Recorder::begin(&*store, &record).await?.fail(&reason).await;
        }
    }
    opened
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
        let reply = tokio::time::timeout(AGENT_TIMEOUT, client.ask(&LOAD_FOR_CONTROLLER, &())).await.ok()?.ok()?;
        Some((node.name, Reading { at: Instant::now(), reply }))
    });
    Ok(asked.buffer_unordered(AGENTS_PARALLEL_MAX).filter_map(std::future::ready).collect().await)
}
