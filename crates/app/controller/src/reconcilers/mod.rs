//! Keeps clusters as their files describe them. Each reconciler looks after one aspect of all clusters, in passes of its own: an
//! error in one does not hold up the others.

mod boot_service;
mod catch_up;
mod certificates;
mod cluster_pass;
mod expiry;
mod fencing;
mod healing;
mod healing_state;
mod heartbeat;
mod history;
mod interruptions;
mod messages;
mod notifications;
mod scaling;
mod slurm;
mod slurm_decisions;
mod switchover;
mod upgrade;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use axum::extract::{Path, State};
use axum::routing::post;
use axum::{Json, Router};
use futures_util::future::join_all;
use muster_api::Permission;
use muster_app::document::{VERSION, Version, milliseconds};
use muster_app::error::Failure;
use muster_app::report::Report;
use muster_cluster::context::Context;
use muster_cluster::state::{home, rollback};
use muster_queue_sql::TaskQueue;
use muster_server::{Controller, Next, Reconciler};
use muster_stdx::{OnError, Supervisor};
use muster_store::ClusterRecord;
use muster_types::ClusterName;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio_util::sync::CancellationToken;

use crate::state_watch::Watched;
use crate::{Options, monitoring};
use cluster_pass::{ClusterPass, SavedSpecs};

/// Interval for checking the list of clusters if no changes are reported, because some were released for a while.
const CLUSTERS: Duration = Duration::from_secs(5);
/// How long the controller leaves a cluster alone after a request, so that the caller can take the lease.
const YIELD_TIME: Duration = Duration::from_secs(10);
/// At shutdown, limit for passes to reach a point where they can be resumed.
const SHUTDOWN: Duration = Duration::from_secs(45);

/// Looks after one aspect of all clusters.
#[async_trait]
trait ClusterReconciler: Send + Sync {
    /// Appears in the log, and in the audit log with the reason of each change.
    fn name(&self) -> &'static str;

    /// The time between two passes over a cluster if no changes are reported.
    fn interval(&self) -> Duration;

    /// Whether it looks after this cluster.
    fn handles(&self, cluster: &ClusterRecord) -> bool {
        !cluster.removing
    }

    /// Whether its passes change the cluster. Such passes take turns, and leave out clusters that another program maintains.
    fn changes_clusters(&self) -> bool {
        true
    }

    /// Whether it also looks after clusters that only another machine can reach.
    fn reports_health(&self) -> bool {
        false
    }

    /// Checks a cluster, and changes it if necessary. Never retries: the next pass does.
    async fn pass(&self, cluster: &ClusterPass<'_>) -> Result<Next, Failure>;

    /// Calls `nudge` whenever a cluster needs a pass before the interval is over. Runs as long as the cluster is looked after.
    async fn watch(&self, _cluster: &ClusterName, _nudge: &(dyn Fn() + Send + Sync)) -> Result<(), Failure> {
        std::future::pending().await
    }

    /// Clears what it remembers of a cluster that it no longer looks after.
    fn forget(&self, _cluster: &ClusterName) {}
}

/// Adds all reconcilers to the controller.
pub(super) fn add(
    controller: &mut Controller,
    context: &Context,
    state: &Watched,
    queue: &TaskQueue,
    options: &Options,
) -> Result<(), Failure> {
    let monitor = monitoring::add(controller, context, state, queue);
    let failures = Counter::default();
    let meaning = "Failed attempts to send changes of health";
    controller.metrics().register("notification_failures", meaning, failures.clone());

    let messages = Arc::new(messages::Messages::new(monitor.clone(), failures.clone()));
    let mut all: Vec<Arc<dyn ClusterReconciler>> = vec![
        Arc::new(expiry::Expiry { paths: context.paths.clone() }),
        Arc::new(certificates::Certificates),
        Arc::new(boot_service::BootService),
        Arc::new(fencing::Fencing),
        Arc::new(upgrade::Upgrade),
        Arc::new(catch_up::CatchUp),
        Arc::new(scaling::Scaling::new(queue.clone())),
        Arc::new(slurm::Slurm),
        Arc::new(interruptions::Interruptions),
        Arc::new(healing::Healing::new(controller, context, state)),
        Arc::new(history::History(monitor.clone())),
        Arc::new(heartbeat::Heartbeats::new(monitor, Arc::clone(&messages), failures.clone())),
        messages,
    ];
    if context.shared()?.is_some() {
        all.push(Arc::new(switchover::Switchover));
    }
    for target in options.notify.targets()? {
        all.push(Arc::new(notifications::Notifications::new(target, failures.clone())));
    }
    run(controller, Clusters::new(context, state, options.dry_run), all);
    Ok(())
}

/// What the passes of all reconcilers share.
struct Clusters {
    context: Context,
    state: Watched,
    dry_run: bool,
    specs: SavedSpecs,
    /// Held during a pass that changes the cluster.
    turns: Mutex<BTreeMap<ClusterName, Arc<tokio::sync::Mutex<()>>>>,
    /// Clusters that were released for other processes, with the end of that time.
    aside: Mutex<BTreeMap<String, Instant>>,
}

/// A reconciler with its tasks, one for each cluster.
struct Running {
    reconciler: Arc<dyn ClusterReconciler>,
    passes: Reconciler,
}

struct Reconcilers {
    clusters: Arc<Clusters>,
    all: Vec<Running>,
}

fn run(controller: &mut Controller, clusters: Clusters, all: Vec<Arc<dyn ClusterReconciler>>) {
    let clusters = Arc::new(clusters);
    let running = |reconciler| Running { passes: passes(&clusters, &reconciler), reconciler };
    let reconcilers = Arc::new(Reconcilers { all: all.into_iter().map(running).collect(), clusters });
    let routes = Router::new().route("/api/v1/clusters/{name}/aside", post(yield_cluster));
    controller.routes(Permission::Operate, routes.with_state(Arc::clone(&reconcilers)));
    controller.service("reconcilers", move |token| async move {
        let supervisor = Supervisor::new();
        let mut written = reconcilers.clusters.state.written.clone();
        while !token.is_cancelled() {
            if let Err(failure) = reconcilers.attach_all(&supervisor).await {
                reconcilers.clusters.context.reporter.report(Report::Failed(&failure));
            }
            tokio::select! {
                // Ends the loop.
                () = token.cancelled() => {}
                // A cluster may have been created.
                _ = written.changed() => {}
                // Cancelling the timer loses nothing.
                () = tokio::time::sleep(CLUSTERS) => {}
            }
        }
        supervisor.shutdown(Duration::ZERO).await;
        join_all(reconcilers.all.iter().map(|running| running.passes.shutdown(SHUTDOWN))).await;
        Ok::<(), std::convert::Infallible>(())
    });
}

fn passes(clusters: &Arc<Clusters>, reconciler: &Arc<dyn ClusterReconciler>) -> Reconciler {
    let (clusters, reconciler, interval) = (Arc::clone(clusters), Arc::clone(reconciler), reconciler.interval());
    let pass = move |name: String, token| {
        let (clusters, reconciler) = (Arc::clone(&clusters), Arc::clone(&reconciler));
        let pass: Pin<Box<dyn Future<Output = Next> + Send>> = Box::pin(async move {
            clusters.pass(&*reconciler, &name, token).await.unwrap_or_else(|failure| {
                tracing::warn!(cluster = name, "{} pass failed: {}", reconciler.name(), failure.message());
                Next::Again
            })
        });
        pass
    };
    Reconciler::new(interval, Box::new(pass))
}

pub(crate) fn describe(api: &mut muster_server::Description) {
    api.add("POST /api/v1/clusters/{name}/aside", "stepAside", "Interrupts the controller's own work on a cluster")
        .needs(Permission::Operate)
        .note("The caller can then take the lease. The work is resumed later.")
        .part::<String>("name", "The cluster")
        .returns::<Yielded>(200);
}

#[derive(serde::Serialize, schemars::JsonSchema)]
struct Yielded {
    version: Version,
    /// How long the controller leaves the cluster alone.
    aside_ms: u64,
}

/// Stops the passes over a cluster at points where they can be resumed, and releases the cluster to the caller for a moment.
async fn yield_cluster(State(reconcilers): State<Arc<Reconcilers>>, Path(name): Path<String>) -> Json<Yielded> {
    let until = Instant::now() + YIELD_TIME;
    reconcilers.clusters.aside.lock().insert(name.clone(), until);
    join_all(reconcilers.all.iter().map(|running| running.passes.detach(&name))).await;
    Json(Yielded { version: VERSION, aside_ms: milliseconds(YIELD_TIME) })
}

impl Reconcilers {
    /// Starts passes over new clusters.
    async fn attach_all(&self, supervisor: &Supervisor) -> Result<(), Failure> {
        for cluster in self.clusters.state.store.clusters().await? {
            let id = cluster.name.to_string();
            if self.clusters.is_released(&id) {
                continue;
            }
            for Running { reconciler, passes } in &self.all {
                if !reconciler.handles(&cluster) || !passes.attach(&id) {
                    continue;
                }
                let (reconciler, passes) = (Arc::clone(reconciler), passes.clone());
                let (cluster, id) = (cluster.name.clone(), id.clone());
                supervisor.spawn("changes of a cluster", OnError::Log, async move {
                    let nudge = || passes.trigger(&id);
                    tokio::select! {
                        // The next pass over this cluster watches again.
                        () = passes.ended(&id) => Ok(()),
                        // As above; passes continue at their interval.
                        result = reconciler.watch(&cluster, &nudge) => result.map_err(|failure| failure.message()),
                    }
                });
            }
        }
        Ok(())
    }
}

impl Clusters {
    fn new(context: &Context, state: &Watched, dry_run: bool) -> Self {
        let (context, state, specs) = (context.clone(), state.clone(), SavedSpecs::default());
        Self { context, state, dry_run, specs, turns: Mutex::default(), aside: Mutex::default() }
    }

    fn is_released(&self, name: &str) -> bool {
        let mut aside = self.aside.lock();
        aside.retain(|_, until| *until > Instant::now());
        aside.contains_key(name)
    }

    fn turn(&self, cluster: &ClusterName) -> Arc<tokio::sync::Mutex<()>> {
        let mut turns = self.turns.lock();
        turns.retain(|_, turn| Arc::strong_count(turn) > 1);
        Arc::clone(turns.entry(cluster.clone()).or_default())
    }

    async fn pass(
        &self,
        reconciler: &dyn ClusterReconciler,
        name: &str,
        token: CancellationToken,
    ) -> Result<Next, Failure> {
        let cluster: ClusterName = name.parse().map_err(|error| Failure::usage(error, ""))?;
        let turn = self.turn(&cluster);
        let _turn = if reconciler.changes_clusters() {
            let Some(turn) = token.run_until_cancelled(turn.lock()).await else { return Ok(Next::Again) };
            Some(turn)
        } else {
            None
        };
        let record = self.state.store.cluster(&cluster).await?;
        let Some(record) = record.filter(|record| reconciler.handles(record)) else {
            reconciler.forget(&cluster);
            self.specs.forget(&cluster);
            return Ok(Next::Gone);
        };
        if !reconciler.reports_health() && home::elsewhere(&cluster, &self.context)?.is_some() {
            return Ok(Next::Again);
        }
        if reconciler.changes_clusters() {
            if self.context.is_maintained_elsewhere(&cluster)? {
                return Ok(Next::Again);
            }
            rollback::check(&*self.state.store, &self.context).await?;
        }
        reconciler.pass(&ClusterPass { record, clusters: self, reconciler: reconciler.name(), token }).await
    }
}
