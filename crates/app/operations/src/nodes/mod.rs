//! Starts, stops, drains, replaces and removes nodes.

pub mod addresses;
pub mod away;
pub mod kept;
pub mod sessions;
pub mod sets;
pub mod silence;
pub mod snapshots;

use std::collections::BTreeSet;
use std::path::Path;

use muster_app::error::Failure;
use muster_app::outcome::RunEnd;
use muster_cluster::context::Context;
use muster_cluster::hosts;
use muster_cluster::open::{ClusterFile, EngineOptions, cluster_file};
use muster_cluster::run::apply::{ApplyOptions, ApplyRequest, apply};
use muster_cluster::run::node_operations::{OperationRequest, operate};
use muster_cluster::run::scale::{RemovalOrder, Wanted};
use muster_cluster::select::{Groups, choose_records, wrong};
use muster_engine::{Drain, Extent, NodeOperation};
use muster_plan::{Batch, Policy};
use muster_store::NodeRecord;
use muster_types::{ClusterName, NodeName, NodeSet, Phase, split_cluster};

/// Nodes as the user has named them.
#[derive(Clone, Copy)]
pub struct Selection<'a> {
    /// A node set, with an optional prefix `CLUSTER:`.
    pub nodes: &'a str,
    pub file: Option<&'a Path>,
}

/// A change of nodes that applies the cluster file to them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeChange {
    Start,
    Replace,
    Remove,
    /// Records their data where it is now.
    AcceptData,
}

impl Selection<'_> {
    /// Opens the cluster with the file that was last applied if only nodes change, and else with the current one.
    pub async fn open(self, extent: Extent, context: &Context) -> Result<(ClusterFile, Vec<NodeRecord>), Failure> {
        self.open_with(Groups::AnyForm, extent, context).await
    }

    /// The same, with a rule for groups.
    pub async fn open_with(
        self,
        groups: Groups,
        extent: Extent,
        context: &Context,
    ) -> Result<(ClusterFile, Vec<NodeRecord>), Failure> {
        let (cluster, expression) = split_cluster(self.nodes).map_err(wrong)?;
        // Reports a syntax error before anything else is read.
        NodeSet::parse(expression).map_err(wrong)?;

        let name = cluster.as_ref().map(ClusterName::as_str);
        let cluster = match extent {
            Extent::Nodes => cluster_file::open_applied(context, name, self.file).await?,
            Extent::Edits | Extent::Everything => cluster_file::open(context, name, self.file).await?,
        };
        let nodes = choose_records(expression, groups, &cluster.opened).await?;
        Ok((cluster, nodes))
    }

    pub async fn operate(
        self,
        kind: NodeOperation,
        drain: Drain,
        batch: Option<Batch>,
        context: &Context,
    ) -> Result<RunEnd, Failure> {
        let (cluster, nodes) = self.open(Extent::Nodes, context).await?;
        if kind == NodeOperation::Reboot {
            sessions::warn_of_reboot(&cluster.opened, &nodes, context).await?;
        }
        let nodes = nodes.into_iter().map(|node| node.name).collect();
        let again = format!("muster node {} {}", kind.as_str(), self.nodes);
        Box::pin(operate(OperationRequest { kind, nodes, again, drain, batch }, &cluster, context)).await
    }

    /// Returns `None` if the user declines.
    pub async fn change(
        self,
        change: NodeChange,
        options: ApplyOptions,
        context: &Context,
    ) -> Result<Option<RunEnd>, Failure> {
        let extent = if change == NodeChange::Start && self.file.is_none() { Extent::Nodes } else { Extent::Edits };
        let groups = if change == NodeChange::Start { Groups::AnyForm } else { Groups::Marked };
        let (mut cluster, nodes) = self.open_with(groups, extent, context).await?;
        let names: BTreeSet<NodeName> = nodes.iter().map(|node| node.name.clone()).collect();

        let again = format!("muster node {} {}", change.verb(), self.nodes);
        let mut request = ApplyRequest::new("node", again, extent, options);
        request.policy.only = Some(names.clone());
        match change {
            // Keeps the data, even if the file has changed since: `up` reports what would require a new machine.
            NodeChange::Start => request.policy.spare = true,
            NodeChange::Replace => request.policy.replace = names,
            NodeChange::AcceptData => {
                request.policy.spare = true;
                request.policy.accepts_data = true;
            }
            NodeChange::Remove => {
                request.scale = Wanted::without(nodes.iter().map(|node| &node.group));
                request.victims = RemovalOrder::Named(names);
            }
        }

        hosts::replace(&request.policy.replace, &mut cluster.compiled, &cluster.opened, context).await?;
        Box::pin(apply(request, &cluster, context)).await
    }
}

impl NodeChange {
    fn verb(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Replace => "replace",
            Self::Remove => "rm",
            Self::AcceptData => "accept-data",
        }
    }
}

/// Starts the stopped nodes. Returns `None` if the user declines.
pub async fn start_all(
    cluster: &ClusterFile,
    extent: Extent,
    options: ApplyOptions,
    context: &Context,
) -> Result<Option<RunEnd>, Failure> {
    let opened = &cluster.opened;
    let status = opened.engine("start", EngineOptions::default())?.engine.status(&opened.name).await?;
    let stopped = status.nodes.into_iter().filter(|node| node.phase == Phase::Stopped).map(|node| node.name);
    let stopped = stopped.filter(|node| !opened.away.contains(node));

    let policy = Policy { only: Some(stopped.collect()), spare: true, ..Policy::default() };
    let again = format!("muster start {}", opened.name);
    let request = ApplyRequest { policy, ..ApplyRequest::new("start", again, extent, options) };
    Box::pin(apply(request, cluster, context)).await
}

/// Powers off all nodes that have a machine.
pub async fn stop_all(cluster: &ClusterFile, drain: Drain, context: &Context) -> Result<RunEnd, Failure> {
    let opened = &cluster.opened;
    let nodes = opened.nodes().await?.into_iter().filter(|node| node.machine.is_some()).map(|node| node.name);
    let nodes = nodes.filter(|node| !opened.away.contains(node));
    let again = format!("muster stop {}", opened.name);
    let request = OperationRequest { kind: NodeOperation::Stop, nodes: nodes.collect(), again, drain, batch: None };
    Box::pin(operate(request, cluster, context)).await
}
