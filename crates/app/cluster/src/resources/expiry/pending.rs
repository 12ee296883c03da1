//! Finds the clusters that will expire, and waits for the end of the process that removes them when none is left.

use std::time::Duration;

use muster_app::error::Failure;
use muster_stdx::Backoff;
use muster_store::ClusterRecord;
use muster_sys::process;

use crate::context::Context;
use crate::state::home;
use crate::store::reaper::{Identity, holder, wake};

/// How long `settle` waits for the process to end.
const END_TIMEOUT: Duration = Duration::from_secs(5);

/// Called after removing a cluster with an expiry: if it was the last one, waits until the process has exited.
pub async fn settle(context: &Context) -> Result<(), Failure> {
    let Some(holder) = holder(&context.paths)? else { return Ok(()) };
    if has_terms(context).await? {
        return Ok(());
    }
    wake(&context.paths)?;
    wait_for_exit(&holder).await;
    Ok(())
}

pub(crate) async fn wait_for_exit(holder: &Identity) {
    // It is not a child process, so its end must be polled. If it is busy, it exits after its current check.
    Backoff::from_millis(1, 50).within(END_TIMEOUT).poll(|| !process::is_alive(holder.pid, holder.start_ticks)).await;
}

pub(crate) async fn has_terms(context: &Context) -> Result<bool, Failure> {
    Ok(!terms(context).await?.is_empty())
}

/// Returns the clusters with an expiry. Does not create the state again if it was deleted.
pub(crate) async fn terms(context: &Context) -> Result<Vec<ClusterRecord>, Failure> {
    if !context.has_state() {
        return Ok(Vec::new());
    }
    let mut expiring = Vec::new();
    for cluster in context.store()?.clusters().await? {
        if cluster.term.is_some() && home::elsewhere(&cluster.name, context)?.is_none() {
            expiring.push(cluster);
        }
    }
    Ok(expiring)
}
