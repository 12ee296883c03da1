//! Finds the nodes whose packages have updates, or that need a reboot, and updates them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::outcome::RunEnd;
use muster_app::question::{Question, QuestionKind};
use muster_cluster::agents::Agents;
use muster_cluster::context::Context;
use muster_cluster::open::{ClusterFile, Opened};
use muster_cluster::run::node_operations::{OperationRequest, operate};
use muster_engine::{Drain, Extent, NodeOperation, update_script};
use muster_plan::Batch;
use muster_store::{Drained, NodeRecord};
use muster_types::{NodeName, OneLine};
use schemars::JsonSchema;
use serde::Serialize;

use crate::exec::{self, Collected};
use crate::nodes::Selection;
use crate::nodes::sessions::{self, UserSession};

/// Includes the wait for another run of the package manager.
const LIST_TIMEOUT: Duration = Duration::from_mins(30);
const NODES_AT_ONCE: usize = 16;

/// What an update would do on one node.
#[derive(Debug, Serialize, JsonSchema)]
pub struct PendingUpdate {
    pub node: NodeName,
    pub packages: Vec<String>,
    /// Packages with an update that is not installed: they are on hold, or would remove others.
    pub kept_back: Vec<String>,
    /// Why it needs a reboot already.
    pub reboot: Option<String>,
    /// Units and programs that use a file which an update has replaced.
    pub old_code: Vec<String>,
    /// An interrupted or failed run has left it drained or unchecked.
    pub unfinished: bool,
    /// The people who are logged in.
    pub sessions: Vec<UserSession>,
}

/// The pending updates of the selected nodes.
pub struct Updates {
    pub nodes: Vec<PendingUpdate>,
    cluster: ClusterFile,
    /// The command that resumes an interrupted installation.
    again: String,
}

impl Updates {
    pub async fn find(selection: Selection<'_>, context: &Context) -> Result<Self, Failure> {
        let (cluster, nodes) = selection.open(Extent::Nodes, context).await?;
        context.reporter.detail("Fetching the lists of packages on the nodes.");
        let nodes = pending(&cluster.opened, nodes).await?;
        Ok(Self { nodes, cluster, again: format!("muster node update {}", selection.nodes) })
    }

    /// Asks, and updates the nodes that need it.
    pub async fn install(
        self,
        kind: NodeOperation,
        drain: Drain,
        batch: Batch,
        context: &Context,
    ) -> Result<RunEnd, Failure> {
        let Self { nodes, cluster, again } = self;
        let mut desktops = Vec::new();
        for update in nodes.iter().filter(|update| update.has_work() && !kind.is_deferred()) {
            let sessions = update.sessions.iter().filter(|session| session.is_desktop);
            desktops.extend(sessions.map(|session| format!("{} on {}", OneLine(&session.user), update.node)));
        }
        let nodes: BTreeSet<_> = nodes.into_iter().filter(PendingUpdate::has_work).map(|update| update.node).collect();
        let mut text = "Drain and update these nodes, and reboot those that need it?".to_owned();
        if !desktops.is_empty() {
            text = format!(
                "A reboot ends the desktop sessions of {}, with their unsaved work. {text}",
                desktops.join(", ")
            );
        }
        if !nodes.is_empty() && !context.ask(&Question::new(QuestionKind::UpdateNodes, text).about(&nodes))? {
            return Err(Failure::declined("not confirmed; nothing was updated", ""));
        }

        let request = OperationRequest { kind, nodes, again, drain, batch: Some(batch) };
        Box::pin(operate(request, &cluster, context)).await
    }
}

impl PendingUpdate {
    pub fn has_work(&self) -> bool {
        !self.packages.is_empty() || self.reboot.is_some() || self.unfinished
    }
}

/// Fetches the lists of packages on each node, and returns the nodes that are not up to date. Fails if one of them cannot tell.
async fn pending(opened: &Opened, nodes: Vec<NodeRecord>) -> Result<Vec<PendingUpdate>, Failure> {
    let agents = Arc::new(Agents::new(opened)?);
    let results = stream::iter(nodes).map(|node| of_node(&agents, node)).buffered(NODES_AT_ONCE);
    let (mut found, mut problems) = (Vec::new(), Vec::new());
    for result in results.collect::<Vec<_>>().await {
        match result {
            Ok(update) if !update.has_work() && update.kept_back.is_empty() && update.old_code.is_empty() => {}
            Ok(update) => found.push(update),
            Err(problem) => problems.push(OneLine(&opened.redactor().cleaned(&problem)).to_string()),
        }
    }
    if problems.is_empty() {
        return Ok(found);
    }
    let message =
        format!("nothing was updated, since the updates of these nodes are unknown:\n  {}", problems.join("\n  "));
    Err(Failure::new(message, "repair them, or select only the other nodes", ExitStatus::FAILED))
}

async fn of_node(agents: &Arc<Agents>, node: NodeRecord) -> Result<PendingUpdate, String> {
    let command = ["sh", "-c", &update_script(), "update", "list"].map(Into::into).to_vec();
    let listing = exec::on_node(agents, node.clone(), (command, Some(LIST_TIMEOUT)), Arc::new(Collected));
    let report = listing.map_err(|failure| failure.message())?.await;
    report.problem().map_or(Ok(()), Err)?;
    let client = agents.of(&node).await.map_err(|absence| absence.to_string())?;
    let status = client.status().await.map_err(|error| muster_stdx::chain(&error))?;
    let marked = |mark| report.stdout.lines().filter_map(|line| line.strip_prefix(mark)).map(str::to_owned).collect();
    Ok(PendingUpdate {
        packages: report.stdout.lines().filter(|line| !line.contains(' ')).map(str::to_owned).collect(),
        kept_back: marked("kept "),
        old_code: marked("old "),
        reboot: status.reboot_reason().filter(|reason| !reason.is_empty()).map(str::to_owned),
        unfinished: node.drained == Some(Drained::Stopped) || node.has_unfinished_update(),
        sessions: sessions::of_node(agents, node.clone()).await?,
        node: node.name,
    })
}
