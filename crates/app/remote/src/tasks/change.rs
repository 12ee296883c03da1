//! Cancels tasks, or runs them again.

use muster_app::error::Failure;
use muster_task::{CancelRequest, TaskSet, TaskSpec, TaskView, Tasks};

use super::{Client, resolve};

/// Returns the tasks that were cancelled.
pub async fn cancel(selector: &str, reason: String, client: &Client) -> Result<TaskSet, Failure> {
    let request = CancelRequest { ids: resolve(selector, client).await?, reason };
    let done: Tasks = client.post("/api/v1/tasks/cancel", &request).await?;
    Ok(done.ids)
}

/// Returns the tasks that were queued again.
pub async fn rerun(selector: &str, client: &Client) -> Result<TaskSet, Failure> {
    let request = Tasks { ids: resolve(selector, client).await? };
    let done: Tasks = client.post("/api/v1/tasks/rerun", &request).await?;
    Ok(done.ids)
}

/// Submits one task again without its dependencies, delay and deadline. Returns the new task.
pub async fn submit_copy(selector: &str, client: &Client) -> Result<TaskSet, Failure> {
    let ids = resolve(selector, client).await?;
    let id = ids.single().ok_or_else(|| Failure::usage("`--copy` takes one task", "run it once for each"))?;
    let task: TaskView = client.get(&format!("/api/v1/tasks/{id}")).await?;
    let copy = TaskSpec { after: Vec::new(), not_before: None, deadline: None, ..TaskSpec::clone(&task.spec) };
    let done: Tasks = client.post("/api/v1/tasks", &copy).await?;
    Ok(done.ids)
}
