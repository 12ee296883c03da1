//! Makes sure that the process runs which removes expired clusters. It works without a controller, too, and writes to the audit
//! log why it removes a cluster.

use std::time::Duration;

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_app::paths::Paths;
use muster_cluster::store::reaper;
use muster_server::Next;
use muster_store::ClusterRecord;

use super::ClusterReconciler;
use super::cluster_pass::ClusterPass;

pub(super) struct Expiry {
    pub(super) paths: Paths,
}

#[async_trait]
impl ClusterReconciler for Expiry {
    fn name(&self) -> &'static str {
        "expiry"
    }

    fn interval(&self) -> Duration {
        Duration::from_secs(5)
    }

    fn handles(&self, cluster: &ClusterRecord) -> bool {
        cluster.term.is_some()
    }

    fn changes_clusters(&self) -> bool {
        false
    }

    async fn pass(&self, _cluster: &ClusterPass<'_>) -> Result<Next, Failure> {
        reaper::ensure(&self.paths)?;
        Ok(Next::Again)
    }
}
