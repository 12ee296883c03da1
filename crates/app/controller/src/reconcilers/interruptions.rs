//! Drains and replaces nodes whose provider has announced to take their machine back, as for spot instances.

use std::collections::BTreeSet;
use std::time::Duration;

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_cluster::open::{EngineOptions, Opened};
use muster_cluster::run::{Goal, RepairGoal};
use muster_engine::{Drain, EngineError, Overrides};
use muster_plan::Policy;
use muster_server::Next;
use muster_types::{MachineId, NodeName};

use super::ClusterReconciler;
use super::cluster_pass::{COMMAND, Change, ClusterPass};

const INTERVAL: Duration = Duration::from_secs(10);
/// The notice comes two minutes before the end.
const DRAIN: Duration = Duration::from_secs(100);

pub(super) struct Interruptions;

#[async_trait]
impl ClusterReconciler for Interruptions {
    fn name(&self) -> &'static str {
        "interruptions"
    }

    fn interval(&self) -> Duration {
        INTERVAL
    }

    async fn pass(&self, cluster: &ClusterPass<'_>) -> Result<Next, Failure> {
        let (context, name) = (&cluster.clusters.context, &cluster.record.name);
        let machines = context.providers_of(&cluster.record).await?.interrupted().await?;
        if machines.is_empty() || cluster.clusters.dry_run {
            return Ok(Next::Again);
        }
        let applied = cluster.open_applied().await?;
        // Work that outlasts the notice is lost anyway, and must not keep the node from getting a new machine.
        for drain in [Drain::Within(DRAIN), Drain::Skip] {
            let nodes = nodes_on(&applied.opened, &machines).await?;
            if nodes.is_empty() {
                break;
            }
            let names: Vec<&str> = nodes.iter().map(NodeName::as_str).collect();
            let reason = format!("replace {} after an interruption notice", names.join(", "));
            let policy = Policy { replace: nodes.clone(), only: Some(nodes), spare: true, ..Policy::default() };
            let ready = applied.opened.engine(COMMAND, EngineOptions { policy, drain, ..EngineOptions::default() })?;
            match ready.engine.lease(name).await {
                Err(EngineError::Locked { .. }) => break,
                result => result?,
            }
            let change = Change { reason, goals: vec![Goal::Repair(RepairGoal::new(&applied, Overrides::default()))] };
            Box::pin(cluster.carry_out(ready, change)).await?;
        }
        Ok(Next::Again)
    }
}

async fn nodes_on(opened: &Opened, machines: &[MachineId]) -> Result<BTreeSet<NodeName>, Failure> {
    let nodes = opened.nodes().await?.into_iter();
    Ok(nodes
        .filter(|node| node.machine.as_ref().is_some_and(|id| machines.contains(id)))
        .map(|node| node.name)
        .collect())
}
