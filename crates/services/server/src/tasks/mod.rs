//! The API for tasks, for clients that submit them and for workers.

mod errors;
mod logs;
mod openapi;
mod read;
mod redact;
mod schedules;
mod short_forms;
mod submit;
mod workers;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use muster_api::Permission;
use muster_queue_sql::TaskQueue;

pub use self::openapi::describe;
pub use self::short_forms::TaskReader;
use crate::listen::Ending;
use crate::{Controller, OrderLog, Problem, request_audit};

/// Size limit of a request, which may contain many tasks, or many results with their output.
const BODY_BYTES_MAX: usize = 64 << 20;

/// Adds the routes and metrics of the task queue. Requests that change something are recorded in the log.
pub fn add(controller: &mut Controller, queue: &TaskQueue, log: OrderLog) {
    controller.metrics().register_collector(Box::new(queue.metrics()));
    let counted = queue.clone();
    controller.refresh(move || {
        let queue = counted.clone();
        async move {
            if let Err(error) = queue.count().await {
                tracing::warn!(error = muster_stdx::chain(&error), "cannot count tasks");
            }
        }
    });
    for (needed, routes) in routes(queue, log) {
        controller.routes(needed, routes);
    }
}

/// The routes, grouped by the required permission.
fn routes(queue: &TaskQueue, log: OrderLog) -> [(Permission, Router); 4] {
    let look = Router::new()
        .route("/api/v1/tasks", get(read::list))
        .route("/api/v1/tasks/{ids}", get(read::show))
        .route("/api/v1/tasks/{ids}/progress", get(read::progress))
        .route("/api/v1/tasks/{ids}/runs", get(read::runs))
        .route("/api/v1/tasks/{ids}/items", get(read::items))
        .route("/api/v1/tasks/{ids}/attempts", get(read::attempts))
        .route("/api/v1/queues", get(read::queues))
        .route("/api/v1/forecast", get(read::forecast))
        .route("/api/v1/workers", get(workers::list))
        .route("/api/v1/schedules", get(schedules::list))
        .layer(from_fn(until_shutdown));
    // The output of tasks may contain secrets.
    let output = Router::new()
        .route("/api/v1/tasks/{ids}/output/{stream}", get(logs::output))
        .route("/api/v1/tasks/{ids}/logs", get(logs::follow))
        .layer(from_fn(until_shutdown));
    let change = Router::new()
        .route("/api/v1/tasks", post(submit::submit))
        .route("/api/v1/tasks/cancel", post(submit::cancel))
        .route("/api/v1/tasks/rerun", post(submit::rerun))
        .route("/api/v1/tasks/forget", post(submit::forget))
        .route("/api/v1/schedules/{name}", post(schedules::put).delete(schedules::remove))
        .layer(from_fn_with_state(log, request_audit::log))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX));
    let work = Router::new()
        .route("/api/v1/workers", post(workers::attach))
        .route("/api/v1/workers/{id}/exchange", post(workers::exchange))
        .route("/api/v1/workers/{id}/output", post(workers::output))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(from_fn(until_shutdown));
    [(Permission::Read, look), (Permission::Operate, output), (Permission::Operate, change), (Permission::Work, work)]
        .map(|(needed, routes)| (needed, routes.with_state(queue.clone())))
}

/// Aborts requests that wait when the controller stops. All of these requests must be safe to repeat.
pub async fn until_shutdown(request: Request, next: Next) -> Response {
    let Some(Ending(token)) = request.extensions().get().cloned() else { return next.run(request).await };
    let answered = token.run_until_cancelled(next.run(request)).await;
    answered.unwrap_or_else(|| {
        let hint = "try again when it is running again";
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "ending", "the controller is shutting down", hint).into_response()
    })
}

#[cfg(test)]
mod tests;
