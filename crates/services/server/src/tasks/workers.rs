//! Handles requests of workers; the protocol is described in `muster_task::worker`.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use muster_queue_port::WorkSource as _;
use muster_queue_sql::TaskQueue;
use muster_task::{Attach, Attached, Exchange, OutputChunk, Reply, WorkerId, WorkerView};

use crate::{Caller, Problem};

pub(super) async fn list(State(queue): State<TaskQueue>) -> Result<Json<Vec<WorkerView>>, Problem> {
    let workers = queue.workers().await?;
    Ok(Json(workers.into_iter().map(|(id, attach)| WorkerView { id, attach }).collect()))
}

pub(super) async fn attach(
    State(queue): State<TaskQueue>,
    Extension(caller): Extension<Caller>,
    Json(mut hello): Json<Attach>,
) -> Result<(StatusCode, Json<Attached>), Problem> {
    if hello.is_outdated() {
        let message =
            "this worker is older than its controller, and would misread tasks; upgrade Muster on its machine";
        let hint = "`muster upgrade` does that for the nodes of a cluster";
        return Err(Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "worker_outdated", message, hint));
    }
    hello.by = caller.name;
    Ok((StatusCode::CREATED, Json(queue.attach(&hello).await?)))
}

pub(super) async fn exchange(
    State(queue): State<TaskQueue>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<u64>,
    Json(mut request): Json<Exchange>,
) -> Result<Json<Reply>, Problem> {
    request.by = caller.name;
    Ok(Json(queue.exchange(WorkerId(id), &request).await?))
}

pub(super) async fn output(
    State(queue): State<TaskQueue>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<u64>,
    Json(chunks): Json<Vec<OutputChunk>>,
) -> Result<StatusCode, Problem> {
    queue.output_by(WorkerId(id), caller.name, chunks).await?;
    Ok(StatusCode::NO_CONTENT)
}
