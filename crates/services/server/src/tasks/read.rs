//! Returns information about tasks and queues.

use std::time::Duration;

use axum::extract::{Path, Query, State};
use axum::{Extension, Json};
use muster_queue_port::QueueError;
use muster_queue_sql::{Filter, ItemFilter, TaskQueue};
use muster_task::{
    ForecastView, ItemPage, Progress, QueueName, QueueStats, RunView, TaskId, TaskPage, TaskState, TaskView,
};
use muster_types::Timestamp;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::tasks::errors::{tasks, unreadable};
use crate::tasks::redact::visible_to;
use crate::{Caller, Problem};

const PAGE_MAX: usize = 1000;
const ITEMS_MAX: usize = 5000;
/// Clients split longer waits, so that a dead connection is noticed.
const WAIT_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListQuery {
    /// Such as `1,3,5-8`.
    ids: Option<String>,
    state: Option<TaskState>,
    queue: Option<QueueName>,
    /// A part of the name.
    name: Option<String>,
    /// Only tasks with a lower number.
    before: Option<u64>,
    /// Only tasks that had not ended before this time.
    since: Option<Timestamp>,
    /// Only tasks that were submitted before this time.
    until: Option<Timestamp>,
    /// Default: 100; at most 1000.
    limit: Option<usize>,
}

pub(super) async fn list(
    State(queue): State<TaskQueue>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<ListQuery>,
) -> Result<Json<TaskPage>, Problem> {
    let limit = query.limit.unwrap_or(100).clamp(1, PAGE_MAX);
    let ids = match &query.ids {
        Some(ids) => Some(tasks(&queue, ids).await?),
        None => None,
    };
    let filter = Filter {
        ids,
        state: query.state,
        queue: query.queue,
        name: query.name,
        before: query.before.map(TaskId),
        since: query.since,
        until: query.until,
    };
    let tasks = queue.list(filter, limit).await?;
    let next = (tasks.len() == limit).then(|| tasks.last().map(|task| task.id)).flatten();
    let visible = visible_to(&caller);
    Ok(Json(TaskPage { tasks: tasks.into_iter().map(|task| visible.task(task)).collect(), next }))
}

pub(super) async fn show(
    State(queue): State<TaskQueue>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Result<Json<TaskView>, Problem> {
    Ok(Json(visible_to(&caller).task(one(&queue, &id).await?)))
}

pub(super) async fn one(queue: &TaskQueue, id: &str) -> Result<TaskView, Problem> {
    let ids = tasks(queue, id).await?;
    if ids.single().is_none() {
        return Err(unreadable("exactly one task id is expected here", "`GET /api/v1/tasks?ids=1-5` lists several"));
    }
    let found = queue.list(Filter { ids: Some(ids), ..Filter::default() }, 1).await?.pop();
    found.ok_or_else(|| QueueError::NotFound { id: id.to_owned() }.into())
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct WaitQuery {
    /// Respond when all tasks are finished, or after this time; at most 30000.
    wait_ms: Option<u64>,
}

pub(super) async fn progress(
    State(queue): State<TaskQueue>,
    Path(ids): Path<String>,
    Query(query): Query<WaitQuery>,
) -> Result<Json<Progress>, Problem> {
    let ids = tasks(&queue, &ids).await?;
    if let Some(wait_ms) = query.wait_ms {
        queue.wait(ids.clone(), Duration::from_millis(wait_ms).min(WAIT_MAX)).await?;
    }
    Ok(Json(queue.progress(ids).await?))
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RunsQuery {
    /// The first item.
    #[serde(default)]
    from: u64,
    /// Only items that have failed.
    #[serde(default)]
    failed: bool,
    /// Default: 100; at most 1000.
    limit: Option<usize>,
}

pub(super) async fn runs(
    State(queue): State<TaskQueue>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Query(query): Query<RunsQuery>,
) -> Result<Json<Vec<RunView>>, Problem> {
    let task = one(&queue, &id).await?.id;
    let limit = query.limit.unwrap_or(100).clamp(1, PAGE_MAX);
    let runs = if query.failed {
        queue.failed_runs(task, query.from, limit).await?
    } else {
        queue.runs(task, query.from, limit).await?
    };
    let visible = visible_to(&caller);
    Ok(Json(runs.into_iter().map(|run| visible.run(run)).collect()))
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ItemsQuery {
    /// The index of the first item.
    #[serde(default)]
    from: u64,
    /// Only items that have failed.
    #[serde(default)]
    failed: bool,
    /// Default: 100; at most 5000.
    limit: Option<usize>,
}

pub(super) async fn items(
    State(queue): State<TaskQueue>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Query(query): Query<ItemsQuery>,
) -> Result<Json<ItemPage>, Problem> {
    let task = one(&queue, &id).await?.id;
    let limit = query.limit.unwrap_or(100).clamp(1, ITEMS_MAX);
    let page = queue.items(task, ItemFilter { from: query.from, limit, is_failed_only: query.failed }).await?;
    let visible = visible_to(&caller);
    Ok(Json(ItemPage { items: page.items.into_iter().map(|item| visible.item(item)).collect(), next: page.next }))
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AttemptsQuery {
    /// The index of an item of an array.
    #[serde(default)]
    item: u64,
    /// The first attempt.
    #[serde(default)]
    from: u32,
}

pub(super) async fn attempts(
    State(queue): State<TaskQueue>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Query(query): Query<AttemptsQuery>,
) -> Result<Json<Vec<RunView>>, Problem> {
    let task = one(&queue, &id).await?.id;
    let visible = visible_to(&caller);
    let runs = queue.earlier_runs(task, query.item, query.from).await?;
    Ok(Json(runs.into_iter().map(|run| visible.run(run)).collect()))
}

pub(super) async fn queues(State(queue): State<TaskQueue>) -> Result<Json<Vec<QueueStats>>, Problem> {
    Ok(Json(queue.stats().await?))
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ForecastQuery {
    queue: Option<String>,
    /// Number of CPUs to assume; by default, those that the workers have.
    cpus: Option<f64>,
}

#[expect(clippy::cast_precision_loss, reason = "an estimate")]
pub(super) async fn forecast(
    State(queue): State<TaskQueue>,
    Query(query): Query<ForecastQuery>,
) -> Result<Json<ForecastView>, Problem> {
    let (forecast, cpus_milli) = queue.forecast(query.queue).await?;
    let cpus = query.cpus.unwrap_or(cpus_milli as f64 / 1000.0);
    let (items, unknown, cpu_seconds) = (forecast.items, forecast.unknown, forecast.cpu_seconds);
    let without_worker = forecast.without_worker;
    Ok(Json(ForecastView { items, unknown, without_worker, cpu_seconds, cpus, seconds: forecast.seconds(cpus) }))
}
