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
use serde_json::{Map, Value};

use crate::Problem;
use crate::request_audit::Ordered;
use crate::tasks::errors::unreadable;
use crate::tasks::short_forms::TaskReader;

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
    let key = idempotency_key(&headers)?;
    let is_lines = headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(NDJSON.as_bytes()));
    // Parsing thousands of tasks takes a while and must not block other requests.
    let read = tokio::task::spawn_blocking(move || {
        let mut reader = TaskReader::default();
        let specs = match body.trim_ascii_start().first() {
            _ if is_lines => lines(&mut reader, &body)?,
            Some(b'[') => reader.list(&body).map_err(|error| mistake("the list of tasks", &error))?,
            _ => vec![reader.one(&body).map_err(|error| mistake("the task", &error))?],
        };
        let words = summary(&specs);
        let batch = Submission::new(specs, key).map_err(|error| Problem::internal(&error))?;
        Ok::<_, Problem>((if reader.has_relative_time { batch.identified_by(&body) } else { batch }, words))
    });
    let (batch, words) = read.await.map_err(|error| Problem::internal(&error))??;
    let ids = queue.submit(batch).await?;
    let order = Ordered { action: format!("task submit, as {ids}"), arguments: words };
    Ok((StatusCode::CREATED, Extension(order), Json(Tasks { ids })))
}

fn idempotency_key(headers: &HeaderMap) -> Result<Option<String>, Problem> {
    let key = headers.get(IDEMPOTENCY_KEY).and_then(|value| value.to_str().ok());
    if key.is_some_and(|key| key.is_empty() || key.len() > KEY_CHARS_MAX) {
        return Err(unreadable(format!("`{IDEMPOTENCY_KEY}` must have 1 to {KEY_CHARS_MAX} characters"), ""));
    }
    Ok(key.map(str::to_owned))
}

/// A description such as `sleep 5, and 999 more`.
fn summary(specs: &[TaskSpec]) -> String {
    let first = specs.first().map(TaskSpec::words).unwrap_or_default();
    if specs.len() > 1 { format!("{first}, and {} more", specs.len() - 1) } else { first }
}

fn lines(reader: &mut TaskReader, body: &[u8]) -> Result<Vec<TaskSpec>, Problem> {
    let lines = body.split(|byte| *byte == b'\n').enumerate();
    let lines = lines.filter(|(_, line)| !line.trim_ascii().is_empty());
    let read = |(index, line)| reader.one(line).map_err(|error| mistake(&format!("line {}", index + 1), &error));
    let specs: Vec<TaskSpec> = lines.map(read).collect::<Result<_, _>>()?;
    if specs.is_empty() {
        return Err(unreadable("the request contains no task", "write one task per line"));
    }
    Ok(specs)
}

fn mistake(place: &str, error: &serde_json::Error) -> Problem {
    unreadable(format!("{place} cannot be read: {error}"), "nothing was accepted")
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
    headers: HeaderMap,
    Json(request): Json<Map<String, Value>>,
) -> Result<impl IntoResponse, Problem> {
    let request = TaskReader::default().rerun(request).map_err(|error| mistake("the request", &error))?;
    let verb = if request.copy { format!("rerun --copy {}, as", request.ids) } else { "rerun".to_owned() };
    let result = queue.rerun(request, idempotency_key(&headers)?).await?;
    if result.ids.is_empty() && !result.refused.is_empty() {
        return Err(Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "task_refused", result.refused.join("; "), ""));
    }
    Ok((Extension(Ordered::new(format!("task {verb} {}", result.ids))), Json(result)))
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
