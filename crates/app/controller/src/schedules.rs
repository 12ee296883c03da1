//! Copies the schedules of all cluster files into the queue.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::resources::schedules;
use muster_queue_sql::{ScheduleEntry, TaskQueue};
use muster_server::Controller;
use muster_store::Store;

use crate::state_watch::Watched;

/// Interval for copying unchanged schedules again: a name that a user had taken may be free now.
const INTERVAL: Duration = Duration::from_secs(15);
/// Minimum interval between checks, however often the state changes.
const PAUSE: Duration = Duration::from_millis(200);

pub(super) fn add(controller: &mut Controller, context: &Context, state: Watched, queue: TaskQueue) {
    let context = context.quiet();
    controller.service("schedules of clusters", move |token| async move {
        let Watched { store, mut written, .. } = state;
        let mut copied = None;
        while !token.is_cancelled() {
            written.mark_unchanged();
            if let Err(failure) = copy(&mut copied, &*store, &queue, &context).await {
                tracing::warn!("cannot update the schedules of clusters: {}", failure.message());
            }
            let next = async {
                tokio::time::sleep(PAUSE).await;
                drop(tokio::time::timeout(INTERVAL, written.changed()).await);
            };
            token.run_until_cancelled(next).await;
        }
        Ok::<(), Infallible>(())
    });
}

/// `copied`: what the queue has got last, and when.
async fn copy(
    copied: &mut Option<(Vec<ScheduleEntry>, Instant)>,
    store: &dyn Store,
    queue: &TaskQueue,
    context: &Context,
) -> Result<(), Failure> {
    let mut entries = Vec::new();
    for cluster in store.clusters().await?.iter().filter(|cluster| !cluster.removing) {
        entries.extend(schedules::entries(&cluster.name, context)?);
    }
    if copied.as_ref().is_none_or(|(known, at)| *known != entries || (!entries.is_empty() && at.elapsed() >= INTERVAL))
    {
        queue.set_cluster_schedules(entries.clone()).await.map_err(anyhow::Error::from)?;
        *copied = Some((entries, Instant::now()));
    }
    Ok(())
}
