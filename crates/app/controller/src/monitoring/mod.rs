//! Measures clusters and task queues, and serves the results: live, as history, and to Prometheus.

mod health_metrics;
mod history;
mod monitor;
mod sample;
mod series;
mod tasks;
pub mod viewer;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, Query, State};
use axum::routing::get;
use axum::{Json, Router};
use muster_api::Permission;
use muster_cluster::context::Context;
use muster_cluster::store::controller_dir::ControllerDir;
use muster_queue_sql::TaskQueue;
use muster_server::{Controller, Description, Problem};
use muster_types::{NodeName, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::clusters::{known, problem};
use crate::state_watch::Watched;
use history::Points;
pub(crate) use monitor::Monitor;
use sample::Sample;
use series::SERIES;

/// The time between two points of the history.
pub(crate) const INTERVAL: Duration = Duration::from_secs(15);
const SPAN_DEFAULT_S: u32 = 3600;

/// The history of clusters is recorded by a reconciler, with the monitor that this returns.
pub(crate) fn add(controller: &mut Controller, context: &Context, state: &Watched, queue: &TaskQueue) -> Monitor {
    let monitor = add_clusters(controller, context, state);
    controller.metrics().register_collector(Box::new(monitor.clone()));
    let observed = monitor.clone();
    controller.report_health(move || observed.health());
    let routes = Router::new().route("/api/v1/queues/history", get(task_history));
    controller.routes(Permission::Read, routes.with_state(monitor.clone()));
    let recording = tasks::keep_recording(queue.clone(), tasks::file(context));
    controller.service("history of tasks", |token| async move {
        token.run_until_cancelled(recording).await;
        Ok::<(), std::convert::Infallible>(())
    });
    monitor
}

/// Without a controller: measures the clusters, and records their history while the web interface is open.
pub(crate) fn add_for_viewer(controller: &mut Controller, context: &Context, state: &Watched) {
    let (monitor, store) = (add_clusters(controller, context, state), Arc::clone(&state.store));
    let recording = async move {
        loop {
            // A controller that has started since writes the same files.
            let is_alone = !ControllerDir::of(&monitor.context.paths).answers();
            for cluster in store.clusters().await.into_iter().flatten().filter(|cluster| is_alone && !cluster.removing)
            {
                if let Err(failure) = monitor.record(&cluster.name).await {
                    // The page shows why a cluster cannot be measured.
                    tracing::debug!(cluster = %cluster.name, "nothing was recorded: {}", failure.message());
                }
            }
            tokio::time::sleep(INTERVAL).await;
        }
    };
    controller.service("history of clusters", |token| async move {
        token.run_until_cancelled(Box::pin(recording)).await;
        Ok::<(), std::convert::Infallible>(())
    });
}

fn add_clusters(controller: &mut Controller, context: &Context, state: &Watched) -> Monitor {
    let monitor = Monitor::new(context, state);
    let routes = Router::new()
        .route("/api/v1/clusters/{name}/overview", get(overview))
        .route("/api/v1/clusters/{name}/history", get(cluster_history));
    controller.routes(Permission::Read, routes.with_state(monitor.clone()));
    monitor
}

pub(crate) fn describe(api: &mut Description) {
    api.add("GET /api/v1/clusters/{name}/overview", "clusterOverview", "The latest status and load of all nodes")
        .needs(Permission::Read)
        .note("All clients share the measurements, so further clients cause no further requests to nodes or providers.")
        .part::<String>("name", "The cluster")
        .query::<OverviewQuery>()
        .returns::<Sample>(200);
    api.add("GET /api/v1/clusters/{name}/history", "clusterHistory", "The load of a cluster or node over time")
        .needs(Permission::Read)
        .note("The series are the metrics `muster_node_*`. For a cluster they are sums; `disk_used_ratio` is the maximum.")
        .part::<String>("name", "The cluster")
        .query::<HistoryQuery>()
        .returns::<History>(200);
    api.add("GET /api/v1/queues/history", "taskHistory", "The runs of all queues over time")
        .needs(Permission::Read)
        .note("The series are `waiting`, `running`, `succeeded_per_minute` and `failed_per_minute`.")
        .query::<HistoryQuery>()
        .returns::<History>(200);
}

#[derive(Debug, Deserialize, JsonSchema)]
struct OverviewQuery {
    /// The `at` of the last response: wait for the next measurement.
    after: Option<Timestamp>,
}

#[derive(Debug, Deserialize, JsonSchema)]
struct HistoryQuery {
    /// Only this node of the cluster.
    node: Option<NodeName>,
    /// How far back; default: 3600. At most six weeks are kept.
    seconds: Option<u32>,
}

/// Times are seconds since 1970. Each series has a value for each time; NaN becomes null.
#[derive(Debug, Serialize, JsonSchema)]
struct History {
    now: u32,
    step_seconds: u32,
    times: Vec<u32>,
    #[schemars(with = "BTreeMap<String, Vec<Option<f32>>>")]
    series: BTreeMap<&'static str, Vec<f32>>,
}

async fn overview(
    State(monitor): State<Monitor>,
    Path(name): Path<String>,
    Query(query): Query<OverviewQuery>,
) -> Result<Json<Arc<Sample>>, Problem> {
    let cluster = known(&name, &monitor.context).await?;
    monitor.overview(&cluster, query.after).await.map(Json).map_err(|failure| problem(&failure))
}

async fn cluster_history(
    State(monitor): State<Monitor>,
    Path(name): Path<String>,
    Query(query): Query<HistoryQuery>,
) -> Result<Json<History>, Problem> {
    let cluster = known(&name, &monitor.context).await?;
    let node = match &query.node {
        Some(name) => Some(monitor.node_called(&cluster, name).await.map_err(|failure| problem(&failure))?),
        None => None,
    };
    read(monitor::file(&monitor.folder(&cluster), node.as_ref()), SERIES.map(|series| series.name), &query).await
}

async fn task_history(
    State(monitor): State<Monitor>,
    Query(query): Query<HistoryQuery>,
) -> Result<Json<History>, Problem> {
    read(tasks::file(&monitor.context), tasks::NAMES, &query).await
}

async fn read<const N: usize>(
    path: PathBuf,
    names: [&'static str; N],
    query: &HistoryQuery,
) -> Result<Json<History>, Problem> {
    let (now, span_s) = (seconds(Timestamp::now()), query.seconds.unwrap_or(SPAN_DEFAULT_S));
    let found = tokio::task::spawn_blocking(move || history::read::<N>(&path, now, span_s)).await;
    let Points { step_s, points } =
        found.map_err(std::io::Error::from).flatten().map_err(|error| Problem::internal(&error))?;
    let column = |index: usize| points.iter().map(|point| point.values[index]).collect();
    let series = names.into_iter().enumerate().map(|(index, name)| (name, column(index))).collect();
    Ok(Json(History { now, step_seconds: step_s, times: points.iter().map(|point| point.at_s).collect(), series }))
}

fn seconds(at: Timestamp) -> u32 {
    u32::try_from(at.as_second()).unwrap_or(0)
}
