//! Submits new tasks, and cancels, reruns or forgets existing ones.

use axum::body::Bytes;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use axum::{Extension, Json};
use muster_queue_port::QueueError;
use muster_queue_sql::{Submission, TaskQueue};
use muster_task::{CancelRequest, TaskSet, TaskSpec, Tasks};
use serde::de::DeserializeOwned;

use crate::Problem;
use crate::request_audit::Ordered;
use crate::tasks::errors::unreadable;

const IDEMPOTENCY_KEY: &str = "idempotency-key";
const KEY_CHARS_MAX: usize = 255;
/// One task per line.
const NDJSON: &str = "application/x-ndjson";

/// Accepts one task as JSON, or several as a list or one per line. Either all are accepted or none.
pub(super) async fn submit(
    State(queue): State<TaskQueue>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<(StatusCode, Extension<Ordered>, Json<Tasks>), Problem> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let key = text(IDEMPOTENCY_KEY).map(str::to_owned);
    if key.as_ref().is_some_and(|key| key.is_empty() || key.len() > KEY_CHARS_MAX) {
        return Err(unreadable(format!("`{IDEMPOTENCY_KEY}` must have 1 to {KEY_CHARS_MAX} characters"), ""));
    }
    let is_lines = text(CONTENT_TYPE.as_str()).is_some_and(|kind| kind.starts_with(NDJSON));
    // Parsing thousands of tasks takes a while and must not block other requests.
    let read = tokio::task::spawn_blocking(move || {
        let specs = match body.trim_ascii_start().first() {
            _ if is_lines => lines(&body)?,
            Some(b'[') => parse(&body, "the list of tasks")?,
            _ => vec![parse(&body, "the task")?],
        };
        let words = summary(&specs);
        Ok::<_, Problem>((Submission::new(specs, key).map_err(|error| Problem::internal(&error))?, words))
    });
    let (batch, words) = read.await.map_err(|error| Problem::internal(&error))??;
    let ids = queue.submit(batch).await?;
    let order = Ordered { action: format!("task submit, as {ids}"), arguments: words };
    Ok((StatusCode::CREATED, Extension(order), Json(Tasks { ids })))
}

/// A description such as `sleep 5, and 999 more`.
fn summary(specs: &[TaskSpec]) -> String {
    let first = specs.first().map(TaskSpec::words).unwrap_or_default();
    if specs.len() > 1 { format!("{first}, and {} more", specs.len() - 1) } else { first }
}

fn lines(body: &[u8]) -> Result<Vec<TaskSpec>, Problem> {
    let lines = body.split(|byte| *byte == b'\n').enumerate();
    let lines = lines.filter(|(_, line)| !line.trim_ascii().is_empty());
    let specs: Vec<TaskSpec> =
        lines.map(|(index, line)| parse(line, &format!("line {}", index + 1))).collect::<Result<_, _>>()?;
    if specs.is_empty() {
        return Err(unreadable("the request contains no task", "write one task per line"));
    }
    Ok(specs)
}

fn parse<T: DeserializeOwned>(text: &[u8], place: &str) -> Result<T, Problem> {
    serde_json::from_slice(text)
        .map_err(|error| unreadable(format!("{place} cannot be read: {error}"), "nothing was accepted"))
}

pub(super) async fn cancel(
    State(queue): State<TaskQueue>,
    Json(CancelRequest { ids, reason }): Json<CancelRequest>,
) -> Result<impl IntoResponse, Problem> {
    let reason = if reason.is_empty() { "cancelled by an operator".to_owned() } else { reason };
    Ok(done("cancel", queue.cancel(ids, reason).await?))
}

pub(super) async fn rerun(
    State(queue): State<TaskQueue>,
    Json(Tasks { ids }): Json<Tasks>,
) -> Result<impl IntoResponse, Problem> {
    Ok(done("rerun", queue.rerun(ids).await?))
}

pub(super) async fn forget(
    State(queue): State<TaskQueue>,
    Json(Tasks { ids }): Json<Tasks>,
) -> Result<impl IntoResponse, Problem> {
    queue.forget(ids.clone()).await.map_err(|error: QueueError| Problem::from(error))?;
    Ok(done("forget", ids))
}

fn done(verb: &str, ids: TaskSet) -> impl IntoResponse + use<> {
    (Extension(Ordered::new(format!("task {verb} {ids}"))), Json(Tasks { ids }))
}
