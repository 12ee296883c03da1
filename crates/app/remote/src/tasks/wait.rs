//! Waits until tasks have finished, also while the controller restarts.

use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_task::{ForecastView, Progress};

use super::Client;

/// Timeout of each request; the progress is shown between requests.
const WAIT_MS: u64 = 500;

/// Returns the final counts. Until then, `show` gets the counts as they arrive, and again with the forecast of the queue.
pub async fn until_finished(
    ids: &str,
    show: impl Fn(&Progress, Option<&ForecastView>),
    client: &Client,
    context: &Context,
) -> Result<Progress, Failure> {
    let path = format!("/api/v1/tasks/{ids}/progress?wait_ms={WAIT_MS}");
    // The first request waits without showing progress, which short tasks do not need.
    let mut progress: Progress = client.get(&path).await?;
    if progress.tasks == 0 {
        return Err(Failure::usage(format!("there is no task {ids}"), "`muster task ls` lists all tasks"));
    }

    while progress.over < progress.tasks {
        show(&progress, None);
        let forecast: ForecastView = client
            .retry_until_answered(context, async |client| client.get("the tasks", "/api/v1/forecast").await)
            .await?;
        show(&progress, Some(&forecast));
        progress = client.retry_until_answered(context, async |client| client.get("the tasks", &path).await).await?;
    }
    Ok(progress)
}
