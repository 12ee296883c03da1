//! Starts the boot service on this machine again, as after a power cut: diskless machines cannot boot without it.

use std::time::Duration;

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_server::Next;

use super::ClusterReconciler;
use super::cluster_pass::ClusterPass;

const INTERVAL: Duration = Duration::from_secs(15);

pub(super) struct BootService;

#[async_trait]
impl ClusterReconciler for BootService {
    fn name(&self) -> &'static str {
        "boot service"
    }

    fn interval(&self) -> Duration {
        INTERVAL
    }

    /// It needs no lease, and a repair may be waiting for it.
    fn changes_clusters(&self) -> bool {
        false
    }

    async fn pass(&self, cluster: &ClusterPass<'_>) -> Result<Next, Failure> {
        let providers = cluster.clusters.context.providers_of(&cluster.record).await?;
        if let Some((_, boot)) = providers.network_boot().filter(|_| !cluster.clusters.dry_run) {
            boot.resume_service().await?;
        }
        Ok(Next::Again)
    }
}
