//! Records the health and the load of clusters at regular intervals. Asking the nodes also renews their certificates.

use std::time::Duration;

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_server::Next;
use muster_types::ClusterName;

use super::ClusterReconciler;
use super::cluster_pass::ClusterPass;
use crate::monitoring::{INTERVAL, Monitor};

pub(super) struct History(pub(super) Monitor);

#[async_trait]
impl ClusterReconciler for History {
    fn name(&self) -> &'static str {
        "history"
    }

    fn interval(&self) -> Duration {
        INTERVAL
    }

    fn changes_clusters(&self) -> bool {
        false
    }

    fn reports_health(&self) -> bool {
        true
    }

    async fn pass(&self, cluster: &ClusterPass<'_>) -> Result<Next, Failure> {
        cluster.token.run_until_cancelled(self.0.record(&cluster.record.name)).await.transpose()?;
        Ok(Next::Again)
    }

    fn forget(&self, cluster: &ClusterName) {
        self.0.forget(cluster);
    }
}
