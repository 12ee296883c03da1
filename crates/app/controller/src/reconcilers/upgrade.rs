//! Upgrades the agent of a node that returns with an older one, so that its revocations can reach it.

use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join_all;
use muster_app::error::Failure;
use muster_cluster::open::{EngineOptions, Opened};
use muster_cluster::run::{Goal, Initiator, OperationGoal};
use muster_cluster::state::backlog;
use muster_engine::{AgentUpgrade, EngineError, NodeOperation, NodeOrder, Overrides, Restart, endings};
use muster_server::Next;
use muster_store::{Documents, NodeRecord};
use muster_types::Phase;
use muster_types::upgrade::is_older;

use super::ClusterReconciler;
use super::cluster_pass::{COMMAND, Change, ClusterPass};

const INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Upgrade;

#[async_trait]
impl ClusterReconciler for Upgrade {
    fn name(&self) -> &'static str {
        "upgrade"
    }

    fn interval(&self) -> Duration {
        INTERVAL
    }

    /// It takes its turn only when a node has answered, so that silent ones delay no repair.
    fn changes_clusters(&self) -> bool {
        false
    }

    async fn pass(&self, cluster: &ClusterPass<'_>) -> Result<Next, Failure> {
        let (context, name) = (&cluster.clusters.context, &cluster.record.name);
        if cluster.clusters.dry_run || context.is_maintained_elsewhere(name)? {
            return Ok(Next::Again);
        }
        let due = due(&context.store()?.nodes(name).await?, &context.pki(name))?;
        if due.is_empty() {
            return Ok(Next::Again);
        }

        let opened = context.open(Some(name.as_str())).await?;
        let found = cluster.token.run_until_cancelled(first_that_answers(&opened, &due)).await;
        if let Some(upgrade) = found.transpose()?.flatten() {
            Box::pin(carry_out(cluster, upgrade)).await?;
        }
        Ok(Next::Again)
    }
}

/// The nodes that may have an older agent, and that have missed a run or the end of somebody's access. The upgrade of a whole
/// cluster, and a second attempt after a failure, are left to `up`.
fn due(records: &[NodeRecord], pki: &Documents) -> Result<Vec<NodeRecord>, Failure> {
    let is_upgraded = |record: &NodeRecord| record.agent_release.as_deref().is_some_and(|release| !is_older(release));
    if records.iter().all(is_upgraded) {
        return Ok(Vec::new());
    }
    let backlog = backlog::read(pki, records)?;
    let may_lack_endings = records.iter().any(is_upgraded) && endings::read(pki)?.in_force().next().is_some();

    let is_due = |record: &&NodeRecord| {
        let has_missed = match backlog.get(&record.name) {
            // `--limit` has left it out on purpose.
            Some(missed) if missed.is_excluded => missed.losing.is_some(),
            Some(missed) if missed.losing.is_some() || missed.approval.is_some() => true,
            Some(_) | None => may_lack_endings,
        };
        has_missed && !is_upgraded(record) && !record.is_upgrading && record.phase != Phase::Stopped
    };
    Ok(records.iter().filter(is_due).cloned().collect())
}

/// An upgrade that restarts a node needs a person's consent.
async fn first_that_answers(opened: &Opened, records: &[NodeRecord]) -> Result<Option<AgentUpgrade>, Failure> {
    let engine = opened.engine(COMMAND, EngineOptions::default())?.engine;
    let statuses = join_all(records.iter().map(|record| engine.agent_status(record))).await;
    let upgrade = |(record, status): (_, Option<_>)| AgentUpgrade::of(record, &status?, &opened.providers);
    Ok(records.iter().zip(statuses).filter_map(upgrade).find(|upgrade| upgrade.restart == Restart::Agent))
}

async fn carry_out(cluster: &ClusterPass<'_>, upgrade: AgentUpgrade) -> Result<(), Failure> {
    let name = &cluster.record.name;
    let turn = cluster.clusters.turn(name);
    let Some(_turn) = cluster.token.run_until_cancelled(turn.lock()).await else { return Ok(()) };
    let applied = cluster.open_applied().await?;
    let ready = applied.opened.engine(COMMAND, EngineOptions::default())?;
    match ready.engine.lease(name).await {
        Err(EngineError::Locked { .. }) => return Ok(()),
        result => result?,
    }

    let reason = format!("upgrade the agent of {} from {}", upgrade.node, upgrade.from);
    let nodes = [upgrade.node].into();
    let goal = Goal::Operate(OperationGoal {
        cluster: &applied,
        order: NodeOrder { operation: NodeOperation::Upgrade, nodes: &nodes },
        overrides: Overrides::default(),
        initiator: Initiator::Automation,
    });
    cluster.carry_out(ready, Change { reason, goals: vec![goal] }).await.map(drop)
}
