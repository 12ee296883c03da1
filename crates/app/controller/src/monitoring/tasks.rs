//! Records the history of the task queues.

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Instant;

use muster_cluster::context::Context;
use muster_cluster::store::controller_dir::ControllerDir;
use muster_queue_sql::TaskQueue;
use muster_task::QueueStats;
use muster_types::Timestamp;

use super::history::{self, EXTENSION, Point};
use super::{INTERVAL, seconds};

/// In the order of the columns of the file.
pub(super) const NAMES: [&str; 4] = ["waiting", "running", "succeeded_per_minute", "failed_per_minute"];

pub(super) fn file(context: &Context) -> PathBuf {
    ControllerDir::of(&context.paths).folder.join(format!("task-history.{EXTENSION}"))
}

#[expect(clippy::cast_precision_loss, reason = "seven digits are enough for charts")]
pub(super) async fn keep_recording(queue: TaskQueue, path: PathBuf) -> Infallible {
    let (mut last_at, mut last) = (Instant::now(), Vec::new());
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Ok(now) = queue.stats().await else { continue };
        let total = |count: fn(&QueueStats) -> u64| now.iter().map(count).sum::<u64>();
        let minutes = last_at.elapsed().as_secs_f32() / 60.0;
        let rate = |count| total(count).saturating_sub(last.iter().map(count).sum()) as f32 / minutes;
        let values = [
            total(|queue| queue.waiting) as f32,
            total(|queue| queue.running) as f32,
            rate(|queue| queue.succeeded),
            rate(|queue| queue.failed),
        ];
        (last_at, last) = (Instant::now(), now);
        let (path, point) = (path.clone(), Point { at_s: seconds(Timestamp::now()), values });
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || history::record(&path, point)).await {
            tracing::warn!(%error, "cannot record the history of tasks");
        }
    }
}
