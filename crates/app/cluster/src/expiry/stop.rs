//! Stops an expired cluster that has protected data or backups, instead of removing it.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_engine::backups::stores_backups;
use muster_engine::{Drain, NodeOperation, NodeOrder, Overrides};
use muster_store::{ClusterRecord, NodeRecord};
use muster_types::{NodeName, Phase, fold};
use tokio_util::sync::CancellationToken;

use crate::context::Context;
use crate::file::saved_files;
use crate::guards::Consent;
use crate::open::{ClusterFile, EngineOptions, Opened};
use crate::run::remove::deleted_nodes;
use crate::run::{self, Goal, Initiator, OperationGoal, Progress};

/// How long work may take to leave a node. After that, the node is stopped nevertheless.
const DRAIN: Duration = Duration::from_mins(2);

/// Whether the expiry stops the cluster instead of removing it.
pub(super) async fn is_spared(opened: &Opened) -> Result<bool, Failure> {
    let nodes = deleted_nodes(opened).await?;
    let with_backups = stores_backups(&*opened.store, &opened.name, nodes.iter().map(|node| &node.name))?;
    // Existing hosts would keep their disks, but lose their services and the secrets that their data needs.
    let is_protected = |node: &NodeRecord| node.keep && node.machine.is_some();
    Ok(opened.nodes().await?.iter().any(is_protected) || !with_backups.is_empty())
}

/// The nodes that an expiry has yet to stop. Existing hosts keep running.
async fn running_nodes(opened: &Opened) -> Result<BTreeSet<NodeName>, Failure> {
    let is_running = |node: &NodeRecord| node.phase != Phase::Stopped;
    Ok(deleted_nodes(opened).await?.into_iter().filter(is_running).map(|node| node.name).collect())
}

/// Takes the lease, and stops the nodes unless the cluster was extended or started before that. Returns whether they are stopped.
pub(super) async fn stop(
    record: &ClusterRecord,
    opened: &Opened,
    command: &str,
    context: &Context,
) -> Result<bool, Failure> {
    if running_nodes(opened).await?.is_empty() {
        return Ok(true);
    }
    let mut compiled = saved_files::compile(record, context)?;
    let opened = context.with_saved_secrets().reopen(&mut compiled).await?;
    let cluster = ClusterFile { compiled, opened };

    for drain in [Drain::Within(DRAIN), Drain::Skip] {
        let mut ready = cluster.opened.engine(command, EngineOptions { drain, ..EngineOptions::default() })?;
        ready.engine.lease(&record.name).await?;
        let stopping = async {
            let nodes = running_nodes(&cluster.opened).await?;
            let is_due = drain == Drain::Skip || ready.engine.over(&record.name).await?.is_some();
            if !is_due || nodes.is_empty() {
                return Ok(BTreeSet::new());
            }
            let order = NodeOrder { operation: NodeOperation::Stop, nodes: &nodes };
            let (overrides, initiator) = (Overrides::default(), Initiator::Automation);
            let goal = Goal::Operate(OperationGoal { cluster: &cluster, order, overrides, initiator });
            let approved = run::approve(run::plan(&ready.engine, goal, context).await?, &Consent::default())?;
            run::execute(&mut ready, approved, Progress::Hidden, CancellationToken::new()).await?;
            running_nodes(&cluster.opened).await
        };
        let left = Box::pin(stopping).await;
        // A lease that cannot be released expires.
        ready.engine.release().await.ok();
        if left?.is_empty() {
            return Ok(running_nodes(&cluster.opened).await?.is_empty());
        }
    }

    let left = Vec::from_iter(running_nodes(&cluster.opened).await?);
    let message = format!("it has protected data, and {} cannot be stopped", fold(&left));
    Err(Failure::new(message, "`muster stop` shows the cause", ExitStatus::FAILED))
}
