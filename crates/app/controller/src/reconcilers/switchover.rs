//! Resumes the work on clusters after a promotion of the database that has lost nothing.

use std::time::Duration;

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_cluster::open::EngineOptions;
use muster_cluster::state::rollback::switchover;
use muster_server::Next;

use super::ClusterReconciler;
use super::cluster_pass::{COMMAND, ClusterPass};

pub(super) struct Switchover;

#[async_trait]
impl ClusterReconciler for Switchover {
    fn name(&self) -> &'static str {
        "switchover"
    }

    fn interval(&self) -> Duration {
        Duration::from_secs(5)
    }

    fn changes_clusters(&self) -> bool {
        false
    }

    async fn pass(&self, cluster: &ClusterPass<'_>) -> Result<Next, Failure> {
        let (name, context) = (&cluster.record.name, &cluster.clusters.context);
        let is_unchanged = Box::pin(async {
            let engine = context.open(Some(name.as_str())).await?.engine(COMMAND, EngineOptions::default())?.engine;
            Ok(engine.matches_state(name).await?)
        });
        cluster.token.run_until_cancelled(switchover::resume(name, is_unchanged, context)).await.transpose()?;
        Ok(Next::Again)
    }
}
