//! Updates the agents of a cluster to the version of this program.

mod notes;
pub mod packages;
pub mod preview;
pub mod roll_back;

use std::collections::BTreeSet;

use futures_util::future::join_all;
use muster_api::StatusDocument;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::report::Report;
use muster_cluster::context::Context;
use muster_cluster::open::{ClusterFile, EngineOptions, Opened};
use muster_cluster::run::upgrade::{UpgradeRequest, carry_out};
use muster_engine::{AgentUpgrade, Drain, NodeOperation};
use muster_plan::Batch;
use muster_types::upgrade::is_older;
use muster_types::{NodeName, Phase, fold_names};

use self::preview::ClusterUpgrade;

pub use muster_types::upgrade::RELEASE as VERSION;

pub async fn upgrade(
    cluster: &ClusterFile,
    batch: Batch,
    drain: Drain,
    context: &Context,
) -> Result<ExitStatus, Failure> {
    let opened = &cluster.opened;
    let before = status(opened).await?;
    let nodes = behind(&before);
    let silent: Vec<_> = before.nodes.iter().filter(|node| node.agent.is_none()).collect();
    if !silent.is_empty() {
        let names = fold_names(silent.iter().map(|node| node.name.as_str()));
        context.reporter.warning(&format!("not upgraded, because no agent answers: {names}"));
        context.reporter.hint("`muster status` shows why; run `muster upgrade` again when they answer");
    }
    let at_best =
        if silent.iter().all(|node| node.phase == Phase::Stopped) { ExitStatus::DONE } else { ExitStatus::PARTLY };
    let record = opened.store.cluster(&opened.name).await?.filter(|_| context.reporter.wants_details());
    let mut needs_up = false;
    if let Some(record) = record {
        let upgrade = ClusterUpgrade::of(&record, Ok(&before), context).await?;
        context.reporter.notice(&upgrade.lines().join("\n"));
        needs_up = upgrade.needs_up;
    }
    let recommend_up = || {
        if needs_up {
            context.reporter.hint("`muster up` completes the upgrade, since built-in recipes are part of the program");
        }
    };
    if nodes.is_empty() && context.reporter.wants_details() {
        recommend_up();
        return Ok(at_best);
    }
    let request = UpgradeRequest {
        upgrades: upgrades(opened, &nodes).await?,
        again: format!("muster upgrade {}", opened.name),
        drain,
        batch: Some(batch),
    };
    let end = Box::pin(carry_out(&request, cluster, context)).await?;
    context.reporter.report(Report::RunEnded { end: &end, operation: Some(NodeOperation::Upgrade) });
    if end.status() != ExitStatus::DONE {
        return Ok(end.status());
    }
    recommend_up();
    Ok(at_best)
}

async fn upgrades(opened: &Opened, nodes: &BTreeSet<NodeName>) -> Result<Vec<AgentUpgrade>, Failure> {
    let engine = opened.engine("upgrade", EngineOptions::default())?.engine;
    let mut records = opened.nodes().await?;
    records.retain(|record| nodes.contains(&record.name));
    let statuses = join_all(records.iter().map(|record| engine.agent_status(record))).await;
    let upgrade = |(record, status): (_, Option<_>)| AgentUpgrade::of(record, &status?, &opened.providers);
    Ok(records.iter().zip(statuses).filter_map(upgrade).collect())
}

async fn status(opened: &Opened) -> Result<StatusDocument, Failure> {
    Ok(opened.engine("status", EngineOptions::default())?.engine.status(&opened.name).await?)
}

/// Nodes whose agent is older than this program.
fn behind(status: &StatusDocument) -> BTreeSet<NodeName> {
    let is_behind = |agent: &Option<String>| agent.as_deref().is_some_and(is_older);
    status.nodes.iter().filter(|node| is_behind(&node.agent)).map(|node| node.name.clone()).collect()
}
