//! Measures clusters and task queues, and serves the results: live, as history, and to Prometheus.

mod health_metrics;
mod history;
mod monitor;
mod sample;
mod series;
mod tasks;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, Query, State};
use axum::routing::get;
use axum::{Json, Router, middleware};
use muster_api::Permission;
use muster_cluster::context::Context;
use muster_queue_sqlite::TaskQueue;
use muster_server::tasks::errors_as_json;
use muster_server::{Controller, Problem};
use muster_types::{NodeName, Timestamp};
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
    let monitor = Monitor::new(context, state);
    controller.metrics().register_collector(Box::new(monitor.clone()));
    let routes = Router::new()
        .route("/api/v1/clusters/{name}/overview", get(overview))
        .route("/api/v1/clusters/{name}/history", get(cluster_history))
        .route("/api/v1/queues/history", get(task_history))
        .layer(middleware::from_fn(errors_as_json));
    controller.routes(Permission::Read, routes.with_state(monitor.clone()));
    let recording = tasks::keep_recording(queue.clone(), tasks::file(context));
    controller.service("history of tasks", |token| async move {
        token.run_until_cancelled(recording).await;
        Ok::<(), std::convert::Infallible>(())
    });
    monitor
}

#[derive(Debug, Deserialize)]
struct OverviewQuery {
    after: Option<Timestamp>,
}

#[derive(Debug, Deserialize)]
struct HistoryQuery {
    node: Option<NodeName>,
    seconds: Option<u32>,
}

/// Times are seconds since 1970. Each series has a value for each time; NaN becomes null.
#[derive(Debug, Serialize)]
struct History {
    now: u32,
    step_seconds: u32,
    times: Vec<u32>,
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
    let folder = monitor.folder(&known(&name, &monitor.context).await?);
    read(monitor::file(&folder, query.node.as_ref()), SERIES.map(|series| series.name), &query).await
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
