//! Takes, lists, restores and removes named snapshots of the disks of nodes.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::outcome::RunEnd;
use muster_app::question::Question;
use muster_cluster::context::Context;
use muster_cluster::open::{EngineOptions, Opened};
use muster_cluster::run::apply::ApplyOptions;
use muster_cluster::run::{DirectGoal, Permit};
use muster_cluster::select::Groups;
use muster_cluster::state::lease;
use muster_engine::{Extent, holds_data};
use muster_provider::{Snapshot, SnapshotAction, Snapshots};
use muster_stdx::chain;
use muster_store::NodeRecord;
use muster_types::{MachineId, NodeName};
use schemars::JsonSchema;
use serde::Serialize;

use super::{NodeChange, Selection};

#[derive(Clone, Copy)]
pub struct SnapshotRequest<'a> {
    pub action: SnapshotAction,
    pub name: &'a str,
    pub nodes: &'a [NodeRecord],
    /// The nodes as the user has named them, for questions.
    pub expression: &'a str,
    /// The protected nodes whose data a restore may replace.
    pub allow_destroy: &'a BTreeSet<NodeName>,
}

#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct NodeSnapshots {
    pub node: NodeName,
    pub snapshots: Vec<Snapshot>,
    /// Why the command failed for this node.
    pub error: Option<String>,
}

/// A node whose machine can have snapshots.
struct Target<'a> {
    provider: &'a dyn Snapshots,
    machine: MachineId,
    state: NodeSnapshots,
}

/// Leaves out nodes that cannot have snapshots.
pub async fn list(opened: &Opened, nodes: &[NodeRecord]) -> Result<Vec<NodeSnapshots>, Failure> {
    Ok(targets(opened, nodes).await?.into_iter().map(|target| target.state).collect())
}

/// Resets the disks of nodes to a snapshot, and starts them. `None` if the user has declined.
pub async fn restore(
    selection: Selection<'_>,
    name: &str,
    options: ApplyOptions,
    context: &Context,
) -> Result<Option<RunEnd>, Failure> {
    let (cluster, nodes) = selection.open_with(Groups::Marked, Extent::Nodes, context).await?;
    let allow_destroy = &options.named_losses(&cluster).await?;
    let request = SnapshotRequest {
        action: SnapshotAction::Restore,
        name,
        nodes: &nodes,
        expression: selection.nodes,
        allow_destroy,
    };
    if change(request, &cluster.opened, context).await?.is_none() {
        context.reporter.notice("Nothing was changed.");
        return Ok(None);
    }
    drop(cluster);

    // The consent was for the data since the snapshot, not for the restored data.
    let options = ApplyOptions { allow_destroy: Vec::new(), ..options };
    Box::pin(selection.change(NodeChange::Start, options, context)).await
}

/// Restored nodes are left powered off. `None` if the user has declined.
pub async fn change(
    request: SnapshotRequest<'_>,
    opened: &Opened,
    context: &Context,
) -> Result<Option<(Vec<NodeSnapshots>, ExitStatus)>, Failure> {
    let SnapshotRequest { action, name, nodes, expression, allow_destroy } = request;
    let engine = opened.engine("node snapshot", EngineOptions::allowing_destroy(allow_destroy.clone()))?.engine;
    lease::take(&engine, &opened.name, context).await?;

    let goal = if action == SnapshotAction::Restore { DirectGoal::Revert } else { DirectGoal::Adjust };
    // The records are read again, since a run may have protected a node before the lease was taken.
    let protected = opened.nodes().await?.into_iter().filter(holds_data).map(|record| record.name);
    let is_reset = |name: &NodeName| goal == DirectGoal::Revert && nodes.iter().any(|node| node.name == *name);
    let proposal = goal.plan(&engine, opened, context).await?.destroying(protected.filter(is_reset).collect());
    let mut targets = targets(opened, nodes).await?;
    check(action, name, nodes, &targets)?;
    let (doing, question) = match action {
        SnapshotAction::Create => ("Taking", None),
        SnapshotAction::Restore => ("Restoring", Some(format!("Discard all changes since `{name}` on {expression}?"))),
        SnapshotAction::Remove => ("Removing", Some(format!("Remove the snapshot `{name}` of {expression}?"))),
    };
    let Some(permit) = proposal.review(question.map(Question::other), context).await? else { return Ok(None) };

    context.reporter.detail(&format!("{doing} the snapshot `{name}`: waiting for the disks"));
    join_all(targets.iter_mut().map(|target| target.change(&permit, action, name, context))).await;
    engine.release().await?;
    let errors: Vec<&str> = targets.iter().filter_map(|target| target.state.error.as_deref()).collect();
    let status = match errors.len() {
        0 => ExitStatus::DONE,
        failed if failed < targets.len() => ExitStatus(muster_engine::Exit::Partly.code()),
        _ => ExitStatus::FAILED,
    };
    if action == SnapshotAction::Restore && !errors.is_empty() {
        return Err(Failure::new(errors.join("; "), "no node was started: run the command again", status));
    }
    Ok(Some((targets.into_iter().map(|target| target.state).collect(), status)))
}

/// Those of the nodes that can have snapshots.
async fn targets<'a>(opened: &'a Opened, nodes: &[NodeRecord]) -> Result<Vec<Target<'a>>, Failure> {
    let mut targets = Vec::new();
    for node in nodes {
        if let Some((provider, machine)) = node.machine.as_ref().and_then(|id| opened.providers.snapshots_of(id)) {
            let snapshots = provider.list_snapshots(&machine).await?;
            let state = NodeSnapshots { node: node.name.clone(), snapshots, error: None };
            targets.push(Target { provider, machine, state });
        }
    }
    Ok(targets)
}

/// Refuses the command before any node is changed. If only some nodes have the snapshot, an earlier command was interrupted,
/// and this one completes it.
fn check(action: SnapshotAction, name: &str, nodes: &[NodeRecord], targets: &[Target<'_>]) -> Result<(), Failure> {
    if let Some(other) = nodes.iter().find(|node| targets.iter().all(|target| target.state.node != node.name)) {
        let message = format!("{} has no machine that supports snapshots", other.name);
        return Err(Failure::usage(message, "choose only virtual machines of the provider `qemu`, as in `@GROUP`"));
    }
    let without: Vec<&str> =
        targets.iter().filter(|target| !target.has(name)).map(|target| target.state.node.as_str()).collect();
    match action {
        SnapshotAction::Create if without.is_empty() => Err(Failure::usage(
            format!("the snapshot `{name}` exists already"),
            "choose another name, or remove it with `muster node snapshot rm`",
        )),
        SnapshotAction::Create => Ok(()),
        SnapshotAction::Remove if without.len() < targets.len() => Ok(()),
        SnapshotAction::Restore if without.is_empty() => Ok(()),
        _ => Err(Failure::usage(
            format!("there is no snapshot `{name}` of {}", without.join(", ")),
            "`muster node snapshot ls '*'` lists them",
        )),
    }
}

impl Target<'_> {
    fn has(&self, name: &str) -> bool {
        self.state.snapshots.iter().any(|snapshot| snapshot.name == name)
    }

    async fn change(&mut self, permit: &Permit, action: SnapshotAction, name: &str, context: &Context) {
        let is_kept = action == SnapshotAction::Create && self.has(name);
        let done = permit.snapshot(self.provider, &self.machine, action, name).await;
        let result = match done.and(self.provider.list_snapshots(&self.machine).await) {
            Ok(snapshots) => {
                self.state.snapshots = snapshots;
                if is_kept { "keeps its earlier snapshot of this name" } else { "done" }
            }
            Err(error) if error.hint.is_empty() => self.state.error.insert(chain(&error)),
            Err(error) => self.state.error.insert(format!("{}; {}", chain(&error), error.hint)),
        };
        context.reporter.detail(&format!("{}: {result}", self.state.node));
    }
}
