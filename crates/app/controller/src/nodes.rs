//! Serves `/api/v1/clusters/NAME/nodes/NODE`: the phases that a node went through, and the steps of its configuration.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use muster_api::{Event, EventBody, NodeFacts, StatusReply, StepOutcome};
use muster_app::error::Failure;
use muster_cluster::agents::Agents;
use muster_cluster::context::Context;
use muster_cluster::open::Opened;
use muster_server::Problem;
use muster_store::NodeRecord;
use muster_types::{NodeName, Phase, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::clusters::{known, problem};

/// How many events are searched for those of the node: more than building 500 nodes causes.
const EVENTS_SEARCHED: usize = 20_000;
const PHASES_MAX: usize = 30;
const AGENT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Deserialize)]
pub(crate) struct NodePath {
    name: String,
    node: String,
}

#[derive(Debug, Default, Serialize, JsonSchema)]
pub(crate) struct NodeDetails {
    /// Oldest first.
    phases: Vec<PhaseStart>,
    steps: Vec<Step>,
    facts: Option<NodeFacts>,
    booted_at: Option<Timestamp>,
    /// Those of the file, and those set with `muster gossip tags`.
    tags: BTreeMap<String, String>,
    /// Why steps and facts are unknown.
    agent_error: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct PhaseStart {
    phase: Phase,
    at: Timestamp,
    reason: String,
}

/// Without the step's hash, which would let readers test guesses of secrets.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "NodeStep")]
struct Step {
    id: String,
    outcome: StepOutcome,
    duration_ms: Option<u64>,
    detail: String,
}

impl NodePath {
    fn unknown(&self) -> Problem {
        let message = format!("cluster {} has no machine for a node `{}`", self.name, self.node);
        Problem::new(
            StatusCode::NOT_FOUND,
            "no_node",
            message,
            format!("`muster status {}` lists its nodes", self.name),
        )
    }
}

pub(crate) async fn show(
    Path(path): Path<NodePath>,
    State(context): State<Context>,
) -> Result<Json<NodeDetails>, Problem> {
    known(&path.name, &context).await?;
    let found = Box::pin(details(&context, &path)).await.map_err(|failure| problem(&failure))?;
    found.map(Json).ok_or_else(|| path.unknown())
}

async fn details(context: &Context, path: &NodePath) -> Result<Option<NodeDetails>, Failure> {
    let opened = context.open(Some(&path.name)).await?;
    let nodes = opened.nodes().await?;
    // Programs take the name from the list of nodes.
    let is_node = nodes.iter().any(|node| node.name.as_str() == path.node);
    let name = if is_node { path.node.clone() } else { opened.node_called(&path.node).await? };
    let Some(node) = nodes.into_iter().find(|node| node.name.as_str() == name) else {
        return Ok(None);
    };
    let created_at = opened.store.cluster(&opened.name).await?.map(|cluster| cluster.created_at);
    let mut events = opened.store.events(&opened.name, EVENTS_SEARCHED).await?;
    // Ignores events of an earlier cluster with the same name.
    events.retain(|event| Some(event.at) >= created_at);
    let mut details = NodeDetails { phases: phases(events, &node.name), ..NodeDetails::default() };
    match tokio::time::timeout(AGENT_TIMEOUT, ask(&opened, &node)).await {
        Ok(Ok((status, tags))) => {
            details.tags = tags;
            let status = opened.redactor().clean_status(status);
            for step in status.config.into_iter().flat_map(|config| config.steps) {
                let detail = step.detail.unwrap_or_default();
                details.steps.push(Step { id: step.id, outcome: step.outcome, duration_ms: step.duration_ms, detail });
            }
            (details.facts, details.booted_at) = (Some(status.facts), Some(status.booted_at));
        }
        Ok(Err(failure)) => details.agent_error = Some(failure.message()),
        Err(_) => details.agent_error = Some(format!("{} does not answer", node.name)),
    }
    Ok(Some(details))
}

async fn ask(opened: &Opened, node: &NodeRecord) -> Result<(StatusReply, BTreeMap<String, String>), Failure> {
    let agents = Agents::new(opened)?;
    let client = agents.of(node).await?;
    match client.status().await {
        // A node has no tags before it has joined the gossip.
        Ok(status) => Ok((status, client.info().await.map(|info| info.tags).unwrap_or_default())),
        Err(error) => Err(agents.explain(node, &error).await.into()),
    }
}

fn phases(events: Vec<Event>, of: &NodeName) -> Vec<PhaseStart> {
    let starts = events.into_iter().filter_map(|event| match event.body {
        EventBody::Phase { node, phase, reason, .. } if node == *of => Some(PhaseStart { phase, at: event.at, reason }),
        _ => None,
    });
    let mut starts: Vec<PhaseStart> = starts.collect();
    starts.dedup_by_key(|start| start.phase);
    starts.split_off(starts.len().saturating_sub(PHASES_MAX))
}
