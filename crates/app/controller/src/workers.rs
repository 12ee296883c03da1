//! Runs workers on nodes whose file asks for one. The controller connects to the nodes and forwards the connections of
//! their workers: nodes need no network access to the controller, and store no credentials for it.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use muster_api::{AGENT_PORT, NO_QUEUE};
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::file::saved_files;
use muster_cluster::open::Opened;
use muster_cluster::state::home;
use muster_engine::TransportLinks;
use muster_queue_sql::TaskQueue;
use muster_server::{ConnectionSender, Controller, Listening};
use muster_spec::WorkerSpec;
use muster_stdx::{Backoff, OnError, Supervisor};
use muster_store::{ClusterRecord, Revision, Store};
use muster_task::QueueName;
use muster_transport::{AgentClient, AgentEndpoint};
use muster_types::{ClusterName, GroupName, NodeName, Phase};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::state_watch::Watched;

/// Interval for checking the list of nodes if no changes are reported.
const POLL_INTERVAL: Duration = Duration::from_secs(15);
/// Minimum interval between checks, however often the state changes.
const PAUSE: Duration = Duration::from_millis(200);
/// Interval for renewing the controller's certificate for the nodes, which expires.
const FRESH: Duration = Duration::from_hours(1);
/// Retry interval after a failed renewal.
const RETRY_UNKNOWN: Duration = Duration::from_mins(1);
const RETRY_FIRST: Duration = Duration::from_millis(200);
const RETRY_LONGEST: Duration = Duration::from_secs(15);

/// Nodes with a worker, or with one that must still finish its tasks, each with a guard that ends its connection task.
type Connections = BTreeMap<WorkerNode, DropGuard>;

type Groups = BTreeMap<GroupName, WorkerSpec>;
type ClusterAccess = (Opened, TransportLinks);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct WorkerNode {
    node: NodeName,
    group: GroupName,
    address: SocketAddr,
    /// The queues to take tasks from; `None`: the worker must stop.
    queues: Option<Vec<QueueName>>,
}

/// The version of a cluster's record and of its saved files.
type ClusterVersion = (Revision, Option<Revision>);

/// A cluster, with its groups that have workers.
struct WorkingCluster {
    version: ClusterVersion,
    /// When to read the files again.
    until: Instant,
    /// `None`: the file cannot be read at the moment, so no worker is stopped.
    groups: Option<Groups>,
    /// Set if there is such a group, or if one of its nodes still has a worker.
    way: Option<ClusterAccess>,
    connections: Connections,
}

/// Returns the listener for the connections of the nodes' workers.
pub(super) fn add(controller: &mut Controller, context: &Context, state: Watched, queue: TaskQueue) -> Listening {
    let (listening, sender) = Listening::brought();
    let host = Host { sender, queue };
    let context = context.quiet();
    controller.service("workers on nodes", move |token| async move {
        let supervisor = Supervisor::new();
        let mut working_clusters = BTreeMap::new();
        let Watched { store, mut written, .. } = state;
        let services = Services { context: &context, host: &host, supervisor: &supervisor };
        while !token.is_cancelled() {
            written.mark_unchanged();
            if let Err(failure) = update_clusters(&mut working_clusters, &*store, services).await {
                tracing::warn!("cannot update workers on nodes: {}", failure.message());
            }
            let next = async {
                tokio::time::sleep(PAUSE).await;
                drop(tokio::time::timeout(POLL_INTERVAL, written.changed()).await);
            };
            token.run_until_cancelled(next).await;
        }
        drop(working_clusters);
        supervisor.shutdown(Duration::ZERO).await;
        Ok::<(), Infallible>(())
    });
    listening
}

/// The controller's end of the workers' connections.
#[derive(Clone)]
struct Host {
    sender: ConnectionSender,
    queue: TaskQueue,
}

impl Host {
    /// The names of workers that run tasks, or may do so.
    async fn working(&self) -> BTreeSet<String> {
        let workers = self.queue.workers().await.unwrap_or_default();
        let takes_none = |queues: &[QueueName]| queues.iter().any(|queue| queue.as_str() == NO_QUEUE);
        workers.into_iter().filter(|(_, attach)| !takes_none(&attach.queues)).map(|(_, attach)| attach.by).collect()
    }
}

/// What each update of the workers' connections uses.
#[derive(Clone, Copy)]
struct Services<'a> {
    context: &'a Context,
    host: &'a Host,
    supervisor: &'a Supervisor,
}

async fn update_clusters(
    working_clusters: &mut BTreeMap<ClusterName, WorkingCluster>,
    store: &dyn Store,
    services: Services<'_>,
) -> Result<(), Failure> {
    let Services { context, host, .. } = services;
    let working = host.working().await;
    let clusters = store.clusters().await?;
    working_clusters.retain(|name, _| clusters.iter().any(|cluster| cluster.name == *name && !cluster.removing));
    for record in clusters.iter().filter(|cluster| !cluster.removing) {
        let version = (record.revision, saved_files::kept_at(&record.name, context));
        // An outage of a shared database must not look like a new version, which would disconnect the workers.
        if version.1.is_none() {
            store.cluster(&record.name).await?;
        }
        let known = working_clusters.get(&record.name);
        if known.is_none_or(|known| known.version != version || known.until < Instant::now()) {
            // Existing connections of workers are kept.
            working_clusters.insert(record.name.clone(), WorkingCluster::new(record, version, context).await);
        }
        if let Some(working_cluster) = working_clusters.get_mut(&record.name)
            && let Err(failure) = working_cluster.update(record, &working, services).await
        {
            tracing::warn!(cluster = %record.name, "cannot update its workers: {}", failure.message());
        }
    }
    Ok(())
}

impl WorkingCluster {
    async fn new(record: &ClusterRecord, version: ClusterVersion, context: &Context) -> Self {
        let ((groups, way), holds) = match Self::find(record, context).await {
            Ok((groups, way)) => ((Some(groups), way), FRESH),
            Err(failure) => {
                tracing::warn!(cluster = %record.name, "cannot find out its workers: {}", failure.message());
                ((None, None), RETRY_UNKNOWN)
            }
        };
        Self { version, until: Instant::now() + holds, groups, way, connections: Connections::new() }
    }

    async fn find(record: &ClusterRecord, context: &Context) -> Result<(Groups, Option<ClusterAccess>), Failure> {
        if home::elsewhere(&record.name, context)?.is_some() {
            return Ok((Groups::new(), None));
        }
        let compiled = saved_files::compile(record, context)?;
        let groups = compiled.spec.groups.iter();
        let groups: Groups = groups.filter_map(|group| Some((group.name.clone(), group.worker.clone()?))).collect();
        let way = if groups.is_empty() { None } else { Some(cluster_access(record, context).await?) };
        Ok((groups, way))
    }

    /// Connects to new nodes, and disconnects from nodes without a worker once their tasks have finished.
    async fn update(
        &mut self,
        record: &ClusterRecord,
        working: &BTreeSet<String>,
        services: Services<'_>,
    ) -> Result<(), Failure> {
        let Services { context, host, supervisor } = services;
        let Some(groups) = &self.groups else { return Ok(()) };
        let end = format!(" of {}", record.name);
        if self.way.is_none() && working.iter().any(|name| name.ends_with(&end)) {
            self.way = Some(cluster_access(record, context).await?);
        }
        let Some((opened, links)) = &self.way else { return Ok(()) };
        links.clients().under(opened.store.generation(&opened.name).await?);
        let mut connections = Connections::new();
        for node in opened.nodes().await? {
            let name = format!("{}{end}", node.name);
            let queues = groups.get(&node.group).map(|worker| worker.queues.clone());
            if queues.is_none() && !working.contains(&name) {
                continue;
            }
            let Some(address) = node.addresses.first().map(|address| SocketAddr::new(*address, AGENT_PORT)) else {
                continue;
            };
            let key = WorkerNode { node: node.name.clone(), group: node.group.clone(), address, queues };
            let connection = self.connections.remove(&key);
            // Existing connections continue whatever happens to the node; its agent reports when the worker stops.
            if connection.is_none() && !matches!(node.phase, Phase::Ready | Phase::Draining) {
                continue;
            }
            let connection = connection.unwrap_or_else(|| {
                let token = CancellationToken::new();
                let client = links.clients().node(AgentEndpoint { node: node.name.clone(), address });
                let stay = stay(client, key.clone(), name, host.clone(), token.clone());
                supervisor.spawn("a node's worker", OnError::Log, stay);
                token.drop_guard()
            });
            connections.insert(key, connection);
        }
        self.connections = connections;
        Ok(())
    }
}

async fn cluster_access(record: &ClusterRecord, context: &Context) -> Result<ClusterAccess, Failure> {
    let opened = context.open(Some(record.name.as_str())).await?;
    let links = opened.links()?;
    Ok((opened, links))
}

/// Forwards each connection that the node's worker opens, until the worker must stop.
async fn stay(
    client: AgentClient,
    WorkerNode { group, queues, .. }: WorkerNode,
    name: String,
    host: Host,
    token: CancellationToken,
) -> Result<(), Infallible> {
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_LONGEST);
    let mut is_told = false;
    let is_leaving = queues.is_none();
    let queues = queues.unwrap_or_else(|| vec![NO_QUEUE.parse().expect("a valid queue name")]);
    while !token.is_cancelled() {
        // A worker that is between two connections is not listed, so the list is read again later.
        if is_leaving && !host.working().await.contains(&name) {
            token.run_until_cancelled(tokio::time::sleep(RETRY_LONGEST)).await;
            continue;
        }
        let asked = tokio::select! {
            // A connection that arrives now is closed, and the worker opens another one.
            () = token.cancelled() => return Ok(()),
            asked = client.worker(&group, &queues) => asked,
        };
        match asked {
            Ok(Some(stream)) => {
                backoff.reset();
                is_told = false;
                if !host.sender.bring(stream, name.clone()).await {
                    return Ok(());
                }
            }
            Ok(None) => {
                backoff.reset();
                is_told = false;
            }
            Err(error) => {
                if !std::mem::replace(&mut is_told, true) {
                    tracing::info!(
                        node = name,
                        error = muster_stdx::chain(&error),
                        "cannot reach its worker at the moment"
                    );
                }
                backoff.wait().await;
            }
        }
    }
    Ok(())
}
