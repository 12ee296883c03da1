//! Renews the certificates that groups declare, and brings revocation lists and the end of people's access to nodes that were offline.

use std::time::Duration;

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_cluster::resources::certificates::renewal;
use muster_cluster::resources::learning;
use muster_cluster::resources::people;
use muster_engine::certificates::Occasion;
use muster_engine::endings;
use muster_server::Next;
use muster_types::Timestamp;

use super::ClusterReconciler;
use super::cluster_pass::ClusterPass;

const INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct Certificates;

#[async_trait]
impl ClusterReconciler for Certificates {
    fn name(&self) -> &'static str {
        "certificates"
    }

    fn interval(&self) -> Duration {
        INTERVAL
    }

    /// It needs no lease, and must not wait for a long repair.
    fn changes_clusters(&self) -> bool {
        false
    }

    async fn pass(&self, cluster: &ClusterPass<'_>) -> Result<Next, Failure> {
        let (context, name) = (&cluster.clusters.context, &cluster.record.name);
        let is_needed = !context.certificates(name).all()?.is_empty()
            || !endings::read(&context.pki(name))?.0.is_empty()
            || !learning::unasked(name, context)?.is_empty();
        if cluster.clusters.dry_run || !is_needed {
            return Ok(Next::Again);
        }
        let opened = context.open(Some(name.as_str())).await?;
        cluster.token.run_until_cancelled(Box::pin(people::catch_up(&opened, context))).await.transpose()?;
        let updating = Box::pin(renewal::update(&opened, Occasion::Controller, context));
        let Some(updates) = cluster.token.run_until_cancelled(updating).await.transpose()? else {
            return Ok(Next::Again);
        };
        // What has failed is a condition of the cluster.
        let records = updates.values().flatten().flatten().filter_map(|observed| observed.record.as_ref());
        let waits =
            records.filter_map(|record| Duration::try_from(record.renew_at().duration_since(Timestamp::now())).ok());
        Ok(waits.min().map_or(Next::Again, Next::Within))
    }
}
