//! Cancels tasks, or runs them again.

use muster_app::error::Failure;
use muster_task::{CancelRequest, RerunRequest, RerunResult, TaskSet, Tasks};

use super::{Client, resolve};

/// Returns the tasks that were cancelled.
pub async fn cancel(selector: &str, reason: String, client: &Client) -> Result<TaskSet, Failure> {
    let request = CancelRequest { ids: resolve(selector, client).await?, reason };
    let done: Tasks = client.post("/api/v1/tasks/cancel", &request).await?;
    Ok(done.ids)
}

pub async fn rerun(request: &RerunRequest, client: &Client) -> Result<RerunResult, Failure> {
    client.post("/api/v1/tasks/rerun", request).await
}
