//! Powers off nodes that keep a service with `fencing: power` from starting elsewhere.

use std::time::Duration;

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::open::EngineOptions;
use muster_cluster::run::{self, Consent, FenceGoal, Goal, Initiator, Progress};
use muster_cluster::services::{ServiceClient, fencing};
use muster_cluster::state::audit;
use muster_cluster::store::controller_dir::HOLDER;
use muster_engine::{Drain, EngineError};
use muster_server::Next;
use muster_types::{NodeName, fold_names};
use tokio_util::sync::CancellationToken;

use super::ClusterReconciler;
use super::cluster_pass::{COMMAND, ClusterPass};

const INTERVAL: Duration = Duration::from_secs(5);
/// A node that was only slow gets this long to report again.
const GRACE: Duration = Duration::from_secs(2);

pub(super) struct Fencing;

#[async_trait]
impl ClusterReconciler for Fencing {
    fn name(&self) -> &'static str {
        "fencing"
    }

    fn interval(&self) -> Duration {
        INTERVAL
    }

    async fn pass(&self, cluster: &ClusterPass<'_>) -> Result<Next, Failure> {
        let (context, name) = (&cluster.clusters.context, &cluster.record.name);
        if cluster.clusters.dry_run || !fencing::is_used(name, context)? {
            return Ok(Next::Again);
        }
        let opened = context.open(Some(name.as_str())).await?;
        let mut suspects = ServiceClient::look(&opened, None, context).await?.nodes_to_fence();
        for node in opened.nodes().await? {
            if node.machine.is_none_or(|machine| opened.providers.of(&machine).capabilities().power_off.is_none()) {
                suspects.remove(&node.name);
            }
        }
        if suspects.is_empty() {
            return Ok(Next::Again);
        }
        tokio::time::sleep(GRACE).await;
        let nodes = &suspects & &ServiceClient::look(&opened, None, context).await?.nodes_to_fence();
        if nodes.is_empty() {
            return Ok(Next::Again);
        }
        let applied = cluster.open_applied().await?;
        let options = EngineOptions { drain: Drain::Skip, ..EngineOptions::default() };
        let mut ready = applied.opened.engine(COMMAND, options)?;
        match ready.engine.lease(name).await {
            Err(EngineError::Locked { .. }) => return Ok(Next::Again),
            result => result?,
        }
        let arguments = format!(
            "power off {}, where a service may still be active",
            fold_names(nodes.iter().map(NodeName::as_str))
        );
        let order =
            audit::AuditedCommand { action: self.name().to_owned(), arguments, ..audit::AuditedCommand::default() };
        let as_controller = Context { caller: Some(HOLDER.to_owned()), ..context.clone() };
        let goal = Goal::Fence(FenceGoal { cluster: &applied, nodes: &nodes, initiator: Initiator::Automation });
        let work = async || {
            let proposal = run::plan(&ready.engine, goal, context).await?;
            let approved = run::approve(proposal, &Consent::default())?;
            // The pass does not yield to a command before the voters know that the nodes are off.
            run::execute(&mut ready, approved, Progress::Hidden, CancellationToken::new()).await?;
            Ok(ExitStatus::DONE)
        };
        let result = Box::pin(audit::record(&as_controller, Some(name.clone()), order, work)).await;
        ready.engine.release().await?;
        result.map(|_| Next::Again)
    }
}
