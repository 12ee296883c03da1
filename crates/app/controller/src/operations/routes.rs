//! Serves the routes of operations.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, Query, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use axum::routing::{get, post};
use axum::{Extension, Json, Router, middleware};
use muster_api::{COMMAND_BYTES_MAX, Permission};
use muster_client::operation::{Answer, EventPage, Operation, OperationError, OperationList, OperationState};
use muster_client::request::{AnyRequest, KINDS, Options};
use muster_cluster::context::Context;
use muster_server::tasks::until_shutdown;
use muster_server::{Caller, ConnectionLimits, ConnectionPermit, Controller, Problem};
use muster_stdx::{Backoff, OnError, Supervisor, chain};
use muster_store::StoreError;
use muster_types::ClusterName;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};

use super::launch::{Examine, Launch, upload_folder};
use super::store::{OperationStore, Process, Record, key_name, new_id};
use super::takeover::saved_request;

/// Concurrent operations, each of which is a process. The owner of the controller has a separate limit.
const OPERATIONS_MAX: usize = 64;
const OPERATIONS_EACH_MAX: usize = 16;
const KEY_BYTES_MAX: usize = 255;
const LISTED_MAX: usize = 1000;
const WAIT_MAX: Duration = Duration::from_secs(30);

pub(crate) struct Operations {
    pub(super) context: Context,
    pub(super) store: OperationStore,
    pub(super) examine: Examine,
    supervisor: Supervisor,
    places: ConnectionLimits,
    owner_places: ConnectionLimits,
}

type Shared = State<Arc<Operations>>;

pub(crate) fn add(controller: &mut Controller, context: &Context, examine: Examine) -> Arc<Operations> {
    let operations = Arc::new(Operations {
        context: context.clone(),
        store: OperationStore::of(context),
        examine,
        supervisor: Supervisor::new(),
        places: ConnectionLimits::new(OPERATIONS_MAX, OPERATIONS_EACH_MAX),
        owner_places: ConnectionLimits::new(OPERATIONS_MAX, OPERATIONS_MAX),
    });
    let mut routes = Router::new()
        .route("/api/v1/operations/{id}/events", get(events))
        .layer(middleware::from_fn(until_shutdown))
        .route("/api/v1/operations", get(list))
        .route("/api/v1/operations/{id}", get(show))
        .route("/api/v1/operations/{id}/result", get(result))
        .route("/api/v1/operations/{id}/answer", post(answer))
        .route("/api/v1/operations/{id}/cancel", post(cancel));
    for kind in KINDS {
        let (path, name) = (format!("/api/v1/operations/{}", kind.name), kind.name);
        let handler =
            move |State(operations): Shared, Extension(caller): Extension<Caller>, headers: HeaderMap, body: Bytes| {
                blocking(move || operations.start(name, caller, &headers, &body))
            };
        routes = routes.route(&path, post(handler).layer(DefaultBodyLimit::max(COMMAND_BYTES_MAX)));
    }
    controller.routes(Permission::Operate, routes.with_state(Arc::clone(&operations)));
    operations
}

/// The work is completed even if the client disconnects.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, Problem> + Send + 'static) -> Result<T, Problem> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Problem::internal(&error))?
}

fn bad_request(message: impl Into<String>) -> Problem {
    Problem::new(StatusCode::BAD_REQUEST, "bad_request", message, "`muster file schema openapi` describes all requests")
}

fn stored<T>(result: Result<T, StoreError>) -> Result<T, Problem> {
    result.map_err(|error| Problem::internal(&error))
}

fn require(caller: &Caller, permission: Permission) -> Result<(), Problem> {
    caller
        .refusal(permission)
        .map_or(Ok(()), |(message, hint)| Err(Problem::new(StatusCode::FORBIDDEN, "role", message, hint)))
}

/// Returns the request, its options, and a hash of what they ask for.
fn parse(kind: &str, body: &[u8]) -> Result<(AnyRequest, Options, String), Problem> {
    let wrong = |error: serde_json::Error| bad_request(format!("the request cannot be read: {error}"));
    let mut fields: Map<String, Value> = serde_json::from_slice(body).map_err(wrong)?;
    let options = Options::FIELDS.iter().filter_map(|name| fields.remove_entry(*name)).collect();
    let mut options: Options = serde_json::from_value(Value::Object(options)).map_err(wrong)?;
    let request: AnyRequest = serde_json::from_value(json!({ kind: fields })).map_err(wrong)?;
    // A program that repeats a request after its restart may have another environment.
    let environment = std::mem::take(&mut options.environment);
    let hash = hex::encode(Sha256::digest(serde_json::to_vec(&(&request, &options)).map_err(wrong)?));
    options.environment = environment;
    Ok((request, options, hash))
}

impl Operations {
    fn start(
        &self,
        kind: &str,
        caller: Caller,
        headers: &HeaderMap,
        body: &[u8],
    ) -> Result<(StatusCode, Json<Operation>), Problem> {
        let key = headers.get("idempotency-key").map(|key| String::from_utf8_lossy(key.as_bytes()));
        if key.as_ref().is_some_and(|key| key.is_empty() || key.len() > KEY_BYTES_MAX) {
            return Err(bad_request(format!("`Idempotency-Key` must have 1 to {KEY_BYTES_MAX} characters")));
        }
        let key = key.map(|key| key_name(&caller.name, &key));
        let (request, options, request_sha256) = parse(kind, body)?;
        let requirements = (self.examine)(&request).map_err(bad_request)?;
        require(&caller, requirements.permission)?;
        if let Some(earlier) = self.earlier(key.as_deref(), &request_sha256)? {
            return Ok((StatusCode::OK, Json(earlier)));
        }
        let launch = Launch { caller, request, options, requirements };
        launch.mistake().map_or(Ok(()), |mistake| Err(bad_request(mistake)))?;
        let place = self.take_place(&launch.caller)?;
        let mut operation = Operation::new(new_id(), kind, &launch.requirements.summary, &launch.caller.name);
        operation.cluster.clone_from(&launch.requirements.cluster);
        let (permission, process) = (launch.requirements.permission, Process::own());
        let process = process.map_err(|error| Problem::internal(&error))?;
        let record = Record::new(operation, permission, key, request_sha256, process);
        let is_shared = self.context.shared().is_ok_and(|server| server.is_some());
        if let Err(error) = self.store.create(&record, is_shared.then(|| saved_request(&launch)).flatten()) {
            // The same key may have arrived twice at the same time.
            let earlier = self.earlier(record.key.as_deref(), &record.request_sha256)?;
            return earlier.map(|earlier| (StatusCode::OK, Json(earlier))).ok_or_else(|| Problem::internal(&error));
        }
        Ok((StatusCode::ACCEPTED, Json(self.launch(launch, record.operation, place)?)))
    }

    fn earlier(&self, key: Option<&str>, request_sha256: &str) -> Result<Option<Operation>, Problem> {
        match stored(key.map_or(Ok(None), |key| self.store.of_key(key)))? {
            Some(record) if record.request_sha256 != request_sha256 => {
                let message = format!("this key belongs to another request, operation {}", record.operation.id);
                Err(Problem::new(
                    StatusCode::UNPROCESSABLE_ENTITY,
                    "key_reused",
                    message,
                    "use a new key for each request",
                ))
            }
            found => Ok(found.map(|record| record.operation)),
        }
    }

    pub(super) fn take_place(&self, caller: &Caller) -> Result<ConnectionPermit, Problem> {
        let places = if caller.is_owner() { &self.owner_places } else { &self.places };
        places.take(&caller.name).map_err(|_| {
            let message =
                format!("too many operations are running: {OPERATIONS_EACH_MAX} of each operator are allowed, {OPERATIONS_MAX} in all");
            Problem::new(StatusCode::TOO_MANY_REQUESTS, "busy", message, "wait for some of them, or cancel them")
        })
    }

    pub(super) fn launch(
        &self,
        launch: Launch,
        operation: Operation,
        place: ConnectionPermit,
    ) -> Result<Operation, Problem> {
        let (store, id) = (self.store.clone(), operation.id.clone());
        let uploads = upload_folder(&launch.caller, &id, &self.context);
        let mut child = match launch.start(&id, &self.context) {
            Ok(child) => child,
            Err(error) => {
                fs_err::remove_dir_all(uploads).ok();
                let message = format!("the operation cannot be started: {}", chain(&error));
                let error = OperationError::new("failed", message, "check its `folder`, and the paths of its `files`");
                let ended =
                    stored(store.change(&id, |record| record.end(OperationState::Failed, Some(error.clone()))))?;
                return Ok(ended.map_or(operation, |record| record.operation));
            }
        };
        // If the controller ends first, the process continues. It records itself too, but only when it has started.
        if let Some(process) = child.id().and_then(|pid| Process::of(pid).ok()) {
            store.change(&id, |record| record.process = process.clone()).ok();
        }
        self.supervisor.spawn("operation", OnError::Log, async move {
            child.wait().await?;
            drop(place);
            fs_err::tokio::remove_dir_all(uploads).await.ok();
            let interrupt = |record: &mut Record| {
                // Another machine may have taken it over.
                if record.process.is_visible() {
                    record.interrupt();
                }
            };
            store.change(&id, interrupt).map(drop).map_err(std::io::Error::other)
        });
        Ok(operation)
    }

    fn find(&self, id: &str, caller: &Caller) -> Result<Record, Problem> {
        let record = stored(self.store.get(id))?.ok_or_else(|| {
            let hint = "operations are kept for a week; GET /api/v1/operations lists them";
            Problem::new(StatusCode::NOT_FOUND, "no_operation", format!("there is no operation `{id}`"), hint)
        })?;
        require(caller, record.permission).map(|()| record)
    }
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListQuery {
    /// Only operations on this cluster, among the next 1000.
    cluster: Option<ClusterName>,
    /// Only operations that are older than the one with this id.
    before: Option<String>,
    /// Default: 100; at most 1000.
    limit: Option<usize>,
}

async fn list(
    State(operations): Shared,
    Extension(caller): Extension<Caller>,
    Query(query): Query<ListQuery>,
) -> Result<Json<OperationList>, Problem> {
    blocking(move || {
        let ids = stored(operations.store.ids())?;
        let older = ids.iter().rev().filter(|id| query.before.as_ref().is_none_or(|before| *id < before));
        let found = older.take(LISTED_MAX).filter_map(|id| operations.store.get(id).transpose());
        let found = found.filter(|found| found.as_ref().map_or(true, |record| caller.role.may(record.permission)));
        let is_wanted = |operation: &Operation| query.cluster.is_none() || operation.cluster == query.cluster;
        let found = found.map(|record| record.map(|record| record.operation));
        let wanted = found.filter(|found| found.as_ref().map_or(true, is_wanted)).take(query.limit.unwrap_or(100));
        Ok(Json(OperationList::new(stored(wanted.collect())?)))
    })
    .await
}

async fn show(
    State(operations): Shared,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Result<Json<Operation>, Problem> {
    blocking(move || Ok(Json(operations.find(&id, &caller)?.operation))).await
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct EventsQuery {
    /// The number of the last event that the client has.
    #[serde(default)]
    after: u32,
    /// Without new events, wait this long for one, for a question or for the end; at most 30000.
    #[serde(default)]
    wait_ms: u32,
}

async fn events(
    State(operations): Shared,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Query(query): Query<EventsQuery>,
) -> Result<Json<EventPage>, Problem> {
    let mut backoff = Backoff::from_millis(10, 100).within(Duration::from_millis(query.wait_ms.into()).min(WAIT_MAX));
    loop {
        let (operations, caller, id) = (Arc::clone(&operations), caller.clone(), id.clone());
        let page = blocking(move || {
            // In this order: an operation stores its last events before it ends.
            let operation = operations.find(&id, &caller)?.operation;
            Ok(EventPage::new(operation, stored(operations.store.events(&id, query.after))?))
        });
        let page = page.await?;
        if !page.events.is_empty() || page.operation.state != OperationState::Running || !backoff.wait().await {
            return Ok(Json(page));
        }
    }
}

async fn result(
    State(operations): Shared,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Result<impl IntoResponse, Problem> {
    let found = blocking(move || {
        if !operations.find(&id, &caller)?.operation.state.has_ended() {
            let hint = format!("wait with GET /api/v1/operations/{id}/events?wait_ms=30000");
            return Err(Problem::new(StatusCode::CONFLICT, "not_ended", "the operation has not ended yet", hint));
        }
        stored(operations.store.result(&id))?.ok_or_else(|| {
            let message = "the operation has no result: it was interrupted, or is not among the newest thousand";
            Problem::new(StatusCode::GONE, "no_result", message, "")
        })
    });
    Ok(([(CONTENT_TYPE, "application/json")], found.await?))
}

async fn answer(
    State(operations): Shared,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Json(answer): Json<Answer>,
) -> Result<Json<Operation>, Problem> {
    blocking(move || {
        operations.find(&id, &caller)?;
        let record = operations.store.change(&id, |record| {
            if record.operation.question.take_if(|question| question.number == answer.question).is_some() {
                (record.answer, record.operation.state) =
                    (Some((answer, caller.name.clone())), OperationState::Running);
            }
        });
        // The same answer may be sent again.
        let accepted =
            stored(record)?.filter(|record| record.answer.as_ref().is_some_and(|(given, _)| *given == answer));
        accepted.map(|record| Json(record.operation)).ok_or_else(|| {
            let message = format!("the operation does not wait for an answer to question {}", answer.question);
            Problem::new(StatusCode::CONFLICT, "not_asked", message, "")
        })
    })
    .await
}

async fn cancel(
    State(operations): Shared,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Result<Json<Operation>, Problem> {
    blocking(move || {
        let before = operations.find(&id, &caller)?;
        let record = operations.store.change(&id, |record| {
            if record.cancelled_by.len() < 2 {
                record.cancelled_by.push(caller.name.clone());
            }
        });
        Ok(Json(stored(record)?.unwrap_or(before).operation))
    })
    .await
}
