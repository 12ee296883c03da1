//! Reads the audit log: decisions, calls of providers, and the commands of users.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_api::{Event, EventBody};
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::hosts::names::HostNames;
use muster_cluster::state::audit::{self, Action};
use muster_types::{ClusterName, NodeName, RunId, SignedDuration, Timestamp};

/// Maximum number of events to search; the store keeps as many for each cluster.
const EVENTS_MAX: usize = 100_000;

pub struct AuditRequest {
    /// By name or by file.
    pub cluster: Option<String>,
    pub since: Option<Duration>,
    pub node: Option<NodeName>,
    /// Include orders to the task queue.
    pub tasks: bool,
    /// Include the command lines, which may contain secrets.
    pub with_arguments: bool,
}

/// Oldest entries first.
pub struct AuditLog {
    /// `None` if there is no cluster.
    pub cluster: Option<ClusterName>,
    pub entries: Vec<Event>,
    /// The hash of the plan of each run that had one.
    pub plans: BTreeMap<RunId, String>,
    pub actions: Vec<Action>,
}

pub async fn read(request: &AuditRequest, context: &Context) -> Result<AuditLog, Failure> {
    let store = context.store()?;
    let after =
        request.since.map(|since| Timestamp::now() - SignedDuration::try_from(since).unwrap_or(SignedDuration::MAX));
    let in_time = |at: Timestamp| after.is_none_or(|after| at >= after);
    let mut actions = audit::all(context, request.tasks)?;
    let cluster = match context.choose(store.as_ref(), request.cluster.as_deref()).await {
        Ok(cluster) => Some(cluster),
        // Changes of operators can be shown even if there is no cluster.
        Err(failure) => {
            let is_unnamed = request.cluster.is_none() && store.clusters().await?.is_empty();
            if !is_unnamed || actions.iter().all(|action| action.cluster.is_some()) {
                return Err(failure);
            }
            None
        }
    };
    let subject = match (&request.node, &cluster) {
        (Some(node), Some(cluster)) => Some(Subject::find(node, cluster, context).await?),
        (node, _) => node.clone().map(|node| Subject { node, aliases: Vec::new() }),
    };
    actions.retain(|action| {
        in_time(action.at)
            && (action.cluster.is_none() || action.cluster == cluster)
            && subject.as_ref().is_none_or(|subject| action.may_concern(&subject.node, &subject.aliases))
    });
    if !request.with_arguments {
        actions.iter_mut().for_each(Action::hide_arguments);
    }
    let events = match &cluster {
        Some(cluster) => store.events(cluster, EVENTS_MAX).await?,
        None => Vec::new(),
    };
    let mut plans: BTreeMap<RunId, String> = BTreeMap::new();
    for event in &events {
        if let EventBody::Ordered { plan, .. } = &event.body {
            plans.insert(event.run.clone(), plan.clone());
        }
    }
    let shown = |event: &Event| {
        in_time(event.at)
            && is_of_audit(&event.body)
            && subject.as_ref().is_none_or(|subject| concerns(&event.body, &subject.node))
    };
    Ok(AuditLog { cluster, entries: events.into_iter().filter(shown).collect(), plans, actions })
}

/// The node whose entries are asked for.
struct Subject {
    node: NodeName,
    /// The names of its host and of its group, by which commands may have selected it.
    aliases: Vec<String>,
}

impl Subject {
    async fn find(name: &NodeName, cluster: &ClusterName, context: &Context) -> Result<Self, Failure> {
        let store = context.store()?;
        let reading = store.cluster(cluster).await?.map(|record| record.reading).unwrap_or_default();
        let (hosts, records) = (HostNames::of(&[&reading]), store.nodes(cluster).await?);
        let node = hosts.node(name.as_str(), records.iter().map(|record| &record.name))?;
        let node: NodeName = node.parse().unwrap_or_else(|_| name.clone());

        let group =
            records.iter().find(|record| record.name == node).map_or_else(|| node.group(), |it| it.group.clone());
        let aliases = hosts.of_node(&node).map(str::to_owned).chain([group.to_string()]).collect();
        Ok(Self { node, aliases })
    }
}

/// Decisions, provider calls and results; `muster logs` shows the progress of nodes.
fn is_of_audit(body: &EventBody) -> bool {
    matches!(
        body,
        EventBody::RunStarted { .. }
            | EventBody::Ordered { .. }
            | EventBody::Decided { .. }
            | EventBody::Intent { .. }
            | EventBody::Called { .. }
            | EventBody::Recorded { .. }
            | EventBody::Failed { .. }
            | EventBody::RunFinished { .. }
    ) || matches!(body, EventBody::Planned { changes, .. } if !changes.is_empty())
}

fn concerns(body: &EventBody, of: &NodeName) -> bool {
    match body {
        EventBody::Decided { node, .. } | EventBody::Intent { node, .. } | EventBody::Recorded { node, .. } => {
            node == of
        }
        EventBody::Called { node, order, .. } => {
            node.as_ref() == Some(of) || order.split_whitespace().nth(1) == Some(of.as_str())
        }
        EventBody::Failed { node, .. } => node.as_ref() == Some(of),
        _ => false,
    }
}
