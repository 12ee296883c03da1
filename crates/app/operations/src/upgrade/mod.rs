//! Updates the agents of a cluster to the version of this program.

mod notes;
pub mod packages;
pub mod preview;
pub mod roll_back;

use std::collections::BTreeSet;

use muster_api::StatusDocument;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::file::ClusterFile;
use muster_cluster::open::{EngineOptions, Opened};
use muster_cluster::run::node_operations::{OperationRequest, operate};
use muster_engine::{Drain, NodeOperation};
use muster_plan::Batch;
use muster_types::{NodeName, Phase, fold_names};

use self::preview::ClusterUpgrade;

pub const VERSION: &str = env!("CARGO_PKG_VERSION");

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
    let again = format!("muster upgrade {}", opened.name);
    let request = OperationRequest { kind: NodeOperation::Upgrade, nodes, again, drain, batch: Some(batch) };
    let done = operate(request, cluster, context).await?.status();
    let left = behind(&status(opened).await?);
    if done == ExitStatus::DONE && left.is_empty() {
        recommend_up();
    }
    if done != ExitStatus::DONE || left.is_empty() {
        return Ok(if done == ExitStatus::DONE { at_best } else { done });
    }
    let names: Vec<String> = left.iter().map(ToString::to_string).collect();
    let message = format!("agents still older than {VERSION} after a restart: {}", names.join(", "));
    let hint = "their machines start with another program than this one: put this one at that path, and upgrade again";
    Err(Failure::new(message, hint, ExitStatus::FAILED))
}

async fn status(opened: &Opened) -> Result<StatusDocument, Failure> {
    Ok(opened.engine("status", EngineOptions::default())?.engine.status(&opened.name).await?)
}

/// Nodes whose agent is older than this program.
pub fn behind(status: &StatusDocument) -> BTreeSet<NodeName> {
    let is_behind = |agent: &Option<String>| agent.as_deref().is_some_and(|agent| numbers(agent) < numbers(VERSION));
    status.nodes.iter().filter(|node| is_behind(&node.agent)).map(|node| node.name.clone()).collect()
}

/// The numbers to compare versions by.
fn numbers(version: &str) -> Vec<u64> {
    let release = version.split(['-', '+']).next().unwrap_or_default();
    release.split('.').map(|part| part.parse().unwrap_or_default()).collect()
}
