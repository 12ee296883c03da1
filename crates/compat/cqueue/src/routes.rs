//! Defines the routes of `CQueue`'s REST interface.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, Query, Request, State};
use axum::http::header::{ACCEPT, CONTENT_TYPE, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri};
use axum::middleware::{self, Next};
use axum::response::{Html, IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use muster_queue_port::{Frontend, QueueError};
use muster_server::request_audit::{self, OrderLog, Ordered};
use muster_server::{Access, Refused};
use muster_task::{Failure, RetryRule};
use muster_types::shell::{Dialect, split};
use serde::Deserialize;
use serde_json::{Value, json};

use super::submission::{Mistake, Submission};
use crate::response::{failed, mistake, not_registered, result, status, unsupported};

/// Enough for commands and environments; tasks download larger data themselves.
const BODY_BYTES_MAX: usize = 4 << 20;
const FORM: &str = include_str!("form.html");

/// Settings that `CQueue` itself does not have.
#[derive(Debug, Clone)]
pub(crate) struct Options {
    pub(crate) access: Access,
    /// `GET /task/ID` responds with 302, like `CQueue`, instead of 200. Some clients expect this.
    pub(crate) found: bool,
    /// How often a failed task is repeated.
    pub(crate) retries: u32,
    /// Records submitted and removed tasks.
    pub(crate) log: OrderLog,
}

#[derive(Clone)]
struct Service {
    queue: Arc<dyn Frontend>,
    found: bool,
    retries: u32,
    counts: Arc<Counts>,
}

#[derive(Default)]
struct Counts {
    accepted: AtomicU64,
    refused: AtomicU64,
}

/// Fields of the form, as `CQueue` names them.
#[derive(Deserialize)]
#[serde(default)]
#[derive(Default)]
struct Form {
    image: String,
    cmd: String,
    r#type: String,
    start: String,
    stop: String,
}

pub(crate) fn router(queue: Arc<dyn Frontend>, options: Options) -> Router {
    let service = Service { queue, found: options.found, retries: options.retries, counts: Arc::default() };
    let unknown = async || (StatusCode::BAD_REQUEST, Json(json!({ "error": "Unknown keyword" })));
    Router::new()
        .route("/", get(async || Html(FORM)).post(submit_form))
        .route("/task", post(submit))
        .route("/task/", post(submit))
        .route("/task/{id}", get(show).delete(purge))
        .route("/task/{id}/result", get(output))
        .route("/task/{id}/", get(unknown))
        .route("/task/{id}/{*other}", get(unknown))
        .route("/metrics", get(metrics))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(middleware::from_fn_with_state(options.log, request_audit::log))
        .layer(middleware::from_fn_with_state(Arc::new(options.access), admit))
        .with_state(service)
}

async fn admit(State(access): State<Arc<Access>>, request: Request, next: Next) -> Response {
    if access.check(&request).is_ok() {
        return next.run(request).await;
    }
    let mut response = (StatusCode::UNAUTHORIZED, Json(json!({ "error": Refused::WORDS }))).into_response();
    response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer, Basic realm=\"muster\""));
    response
}

/// Ignores the content type: `curl -d` declares the body as a form.
async fn submit(State(service): State<Service>, body: Bytes) -> Response {
    match serde_json::from_slice::<Submission>(&body) {
        Ok(submission) => accept(&service, submission).await,
        Err(error) => mistake(&error),
    }
}

async fn accept(service: &Service, submission: Submission) -> Response {
    let mut task = match submission.task() {
        Ok(task) => task,
        Err(error @ Mistake::Beyond(_)) => return unsupported(&error),
        Err(error) => return mistake(&error),
    };
    if let Err(error) = task.check() {
        return mistake(&error);
    }
    if service.retries > 0 {
        // Lost workers keep their own limit.
        let failures = [Failure::AnyExit, Failure::AnySignal, Failure::Memory, Failure::Start];
        task.retry = failures.map(|failure| RetryRule::new(failure, service.retries)).into();
    }
    let words = task.words();
    match service.queue.submit(task).await {
        Ok(id) => {
            service.counts.accepted.fetch_add(1, Ordering::Relaxed);
            let order = Ordered { action: format!("task submit, as {id}"), arguments: words };
            (Extension(order), Json(json!({ "id": id }))).into_response()
        }
        Err(QueueError::Refused(error)) => mistake(&*error),
        Err(error @ QueueError::Unsupported { .. }) => unsupported(&error),
        Err(error) => {
            service.counts.refused.fetch_add(1, Ordering::Relaxed);
            not_registered(&error)
        }
    }
}

/// Programs get `CQueue`'s response, browsers an HTML page with a link to the task.
async fn submit_form(State(service): State<Service>, headers: HeaderMap, body: String) -> Response {
    // The body of a form has the same format as a query string.
    let form = format!("/?{body}").parse::<Uri>().ok().and_then(|uri| Query::<Form>::try_from_uri(&uri).ok());
    let Some(Query(form)) = form else { return mistake(&std::io::Error::other("the form cannot be read")) };
    let submission = Submission {
        cmd: split(&form.cmd, Dialect::Lenient).unwrap_or_default(),
        image: form.image,
        kind: form.r#type,
        start: Value::from(form.start),
        stop: Value::from(form.stop),
        ..Submission::default()
    };
    let mut answer = accept(&service, submission).await;
    let (status, order) = (answer.status(), answer.extensions_mut().remove::<Ordered>().map(Extension));
    let text = match axum::body::to_bytes(answer.into_body(), BODY_BYTES_MAX).await {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) => return mistake(&error),
    };
    let wants_page =
        headers.get(ACCEPT).and_then(|accept| accept.to_str().ok()).is_some_and(|accept| accept.contains("text/html"));
    if !wants_page {
        return (status, order, Json(json!({ "response": text }))).into_response();
    }
    let said: Value = serde_json::from_str(&text).unwrap_or_default();
    let note = match (said["id"].as_str(), said["error"].as_str()) {
        (Some(id), _) => {
            format!("<p>Accepted: <a href=\"/task/{id}\">{id}</a>, its <a href=\"/task/{id}/result\">result</a></p>")
        }
        (_, error) => format!("<p class=\"error\">{}</p>", escape(error.unwrap_or(&text))),
    };
    (status, order, Html(FORM.replace("<!-- answer -->", &note))).into_response()
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

async fn show(State(service): State<Service>, Path(id): Path<String>) -> Response {
    match service.queue.status(&id).await {
        Ok(found) if service.found => (StatusCode::FOUND, Json(status(&found))).into_response(),
        Ok(found) => Json(status(&found)).into_response(),
        Err(error) => failed(&error, "status"),
    }
}

async fn output(State(service): State<Service>, Path(id): Path<String>) -> Response {
    let mut response = match service.queue.result(&id).await {
        Ok(found) => result(&found),
        Err(error) => return failed(&error, "error"),
    };
    if response.status() == StatusCode::OK {
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    }
    response
}

async fn purge(State(service): State<Service>, Path(id): Path<String>) -> Response {
    match service.queue.forget(&id).await {
        Ok(()) => {
            let order = Ordered::new(format!("task forget {id}"));
            (Extension(order), Json(json!({ "status": "Task purged" }))).into_response()
        }
        Err(error) => failed(&error, "status"),
    }
}

async fn metrics(State(service): State<Service>) -> impl axum::response::IntoResponse {
    let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let text = format!(
        "# HELP muster_cqueue_tasks_accepted_total Tasks submitted through the CQueue interface.\n\
         # TYPE muster_cqueue_tasks_accepted_total counter\n\
         muster_cqueue_tasks_accepted_total {}\n\
         # HELP muster_cqueue_tasks_refused_total Tasks that the queue rejected.\n\
         # TYPE muster_cqueue_tasks_refused_total counter\n\
         muster_cqueue_tasks_refused_total {}\n",
        count(&service.counts.accepted),
        count(&service.counts.refused),
    );
    ([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text)
}
