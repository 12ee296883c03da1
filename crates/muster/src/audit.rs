//! Writes commands to the audit log.

use muster_app::error::Failure;
use muster_app::exit::HasStatus;
use muster_cluster::context::Context;
use muster_cluster::state::audit::{AuditedCommand, record};
use muster_types::{ClusterName, split_cluster};

/// Runs a command, and logs who ordered it and how it ended.
pub(crate) async fn recorded<T: HasStatus>(
    order: Option<AuditedCommand>,
    context: &Context,
    work: impl AsyncFnOnce() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let Some(order) = order else { return work().await };
    // Without a cluster, the command itself reports the mistake and does nothing.
    let store = context.store()?;
    let named = order.nodes.as_deref().and_then(|nodes| split_cluster(nodes).ok()).and_then(|(cluster, _)| cluster);
    let cluster = context.choose(store.as_ref(), named.as_ref().map(ClusterName::as_str)).await.ok();
    let known = match &cluster {
        Some(name) => store.cluster(name).await?.is_some(),
        None => false,
    };
    if !known {
        return work().await;
    }
    record(context, cluster, order, work).await
}
