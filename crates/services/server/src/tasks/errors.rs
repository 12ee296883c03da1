//! Converts errors of the task queue into errors of the API.

use axum::http::StatusCode;
use muster_queue_port::QueueError;
use muster_queue_sql::TaskQueue;
use muster_task::{TaskSet, TaskSetError};

use crate::Problem;

impl From<QueueError> for Problem {
    fn from(error: QueueError) -> Self {
        let message = muster_stdx::chain(&error);
        let (status, code, hint) = match &error {
            QueueError::NotFound { .. } => {
                (StatusCode::NOT_FOUND, "task_not_found", "`muster task ls` lists existing tasks")
            }
            QueueError::Gone { .. } => (StatusCode::GONE, "worker_gone", "stop all runs and attach again"),
            QueueError::Refused(_) => (StatusCode::UNPROCESSABLE_ENTITY, "task_refused", ""),
            QueueError::Unsupported { .. } => (StatusCode::NOT_IMPLEMENTED, "unsupported", ""),
            QueueError::Unavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, "unavailable", "try again later"),
            QueueError::Disk(_) => (
                StatusCode::INSUFFICIENT_STORAGE,
                "disk",
                "nothing was accepted; check the controller's disk or database",
            ),
        };
        Self::new(status, code, message, hint)
    }
}

/// An invalid request.
pub(super) fn unreadable(message: impl Into<String>, hint: &str) -> Problem {
    Problem::new(StatusCode::BAD_REQUEST, "bad_request", message, hint)
}

/// Parses task ids such as `5`, `1,3,5-8` or `last`.
pub(super) async fn tasks(queue: &TaskQueue, text: &str) -> Result<TaskSet, Problem> {
    if text == "last" {
        return Ok([queue.last().await?].into_iter().collect());
    }
    text.parse().map_err(|error: TaskSetError| unreadable(error.to_string(), ""))
}
