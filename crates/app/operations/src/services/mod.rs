//! Reads the state and the output of highly available services, and fences their nodes.

mod change;

use std::collections::BTreeMap;

use muster_api::{ServiceStatus, ServiceVoter};
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::open::{EngineOptions, cluster_file};
use muster_cluster::resources::services::conditions as health;
use muster_cluster::run::{self, Consent, FenceGoal, Goal, Initiator, Progress};
use muster_cluster::select::{Groups, choose_records};
use muster_cluster::services::{FailoverTime, ServiceClient};
use muster_cluster::state::lease;
use muster_engine::Drain;
use muster_failover::{LOG_MARK, base_name};
use schemars::JsonSchema;
use serde::Serialize;
use tokio_util::sync::CancellationToken;

pub use change::{ServiceChange, change, fence};

/// The services of a cluster.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Services")]
pub struct ServiceList {
    pub version: Version,
    pub services: Vec<ServiceStatus>,
    pub voters: Vec<ServiceVoter>,
    pub failover: Option<FailoverTime>,
    /// What endangers or prevents failover.
    pub warnings: Vec<String>,
    /// Only with `explain`: why each node cannot run the service; null if it can.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub obstacles: BTreeMap<String, Option<String>>,
}

documents! {
    pub const DOCUMENTS:
    "service-add" | "service-explain" | "service-ls" | "service-move" | "service-recover" | "service-rm" | "service-start"
    | "service-status" | "service-stop" | "service-restart" | "service-maintenance" | "service-fence" => ServiceList,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct ServiceLogLine {
    pub node: String,
    /// The fencing token of the start that wrote it; 0 if it is unknown.
    pub fence: u64,
    pub text: String,
}

/// The services, with the verdict of `service status`.
pub struct ServiceHealth {
    pub list: ServiceList,
    /// Whether each service that should run does, and only once.
    pub is_healthy: bool,
}

/// Why a service runs where it does.
pub struct Placement {
    pub list: ServiceList,
    /// The last failure of the service, keyed by node.
    pub failures: BTreeMap<String, String>,
}

impl ServiceList {
    pub fn new(client: &ServiceClient<'_>, only: Option<&str>) -> Result<Self, Failure> {
        only.iter().try_for_each(|name| client.entries(name).map(drop))?;
        let catalog = client.catalog.as_ref().filter(|catalog| !catalog.services.is_empty());
        let mut services = health::statuses(client);
        services.retain(|service| only.is_none_or(|only| only == service.name || only == base_name(&service.name)));
        let twice = services.iter().filter_map(|service| health::duplicated(client, &service.name));
        let warnings =
            twice.map(|found| format!("{}: {}", found.name, found.cause)).chain(health::warnings(client)).collect();
        Ok(Self {
            version: VERSION,
            services,
            voters: health::voters(client),
            failover: catalog.map(|catalog| FailoverTime::of(&catalog.voters)),
            warnings,
            obstacles: BTreeMap::new(),
        })
    }
}

pub async fn list(context: &Context) -> Result<ServiceList, Failure> {
    Ok(status(None, context).await?.list)
}

/// A service that is asked for by name must be running; others may also have been stopped.
pub async fn status(name: Option<&str>, context: &Context) -> Result<ServiceHealth, Failure> {
    let opened = context.open(None).await?;
    let client = ServiceClient::look(&opened, None, context).await?;
    let list = ServiceList::new(&client, name)?;

    let is_healthy = list.services.iter().all(|service| match service.state.as_str() {
        "running" => health::duplicated(&client, &service.name).is_none(),
        "stopped" | "maintenance" => name.is_none() || list.services.iter().any(|copy| copy.state == "running"),
        _ => false,
    });
    Ok(ServiceHealth { list, is_healthy })
}

pub async fn explain(name: &str, context: &Context) -> Result<Placement, Failure> {
    let opened = context.open(None).await?;
    let client = ServiceClient::look(&opened, Some(name), context).await?;
    let mut list = ServiceList::new(&client, Some(name))?;
    list.obstacles = client.answers.values().flat_map(|answer| answer.obstacles.clone()).collect();

    let answers = client.answers.iter();
    let failures = answers.filter_map(|(node, answer)| Some((node.clone(), answer.failures.get(name)?.clone())));
    Ok(Placement { list, failures: failures.collect() })
}

/// The last lines of a service from all nodes on which it has run, in the order of its starts.
pub async fn log_lines(name: &str, count: usize, context: &Context) -> Result<Vec<ServiceLogLine>, Failure> {
    let opened = context.open(None).await?;
    let mut client = ServiceClient::look(&opened, None, context).await?;

    let mut lines = Vec::new();
    for (node, log) in client.logs(base_name(name)).await {
        // If the beginning was cut off, it belongs to a start before the first one that is marked, or to the current one.
        let current = client.answers.get(&node).and_then(|answer| answer.instances.get(name));
        let first = log.lines().find_map(fence_of).map(|fence| fence - 1);
        let mut fence = first.or(current.map(|instance| instance.fence)).unwrap_or(0);
        for text in log.lines() {
            fence = fence_of(text).unwrap_or(fence);
            lines.push(ServiceLogLine { node: node.clone(), fence, text: text.to_owned() });
        }
    }
    // The logs of a removed service can still be read.
    if lines.is_empty() {
        client.entries(name)?;
    }
    lines.sort_by_key(|line| line.fence);
    lines.drain(..lines.len().saturating_sub(count));
    for why in client.silent.values() {
        context.reporter.warning(&format!("lines may be missing: {why}"));
    }
    Ok(lines)
}

fn fence_of(line: &str) -> Option<u64> {
    line.strip_prefix(LOG_MARK)?.split(' ').next()?.parse().ok().filter(|fence| *fence > 0)
}

/// Powers nodes off, so that their services can start elsewhere.
async fn power_off(nodes: &str, context: &Context) -> Result<(), Failure> {
    let cluster = &cluster_file::open_applied(context, None, None).await?;
    let opened = &cluster.opened;
    let nodes = &choose_records(nodes, Groups::Marked, opened).await?.into_iter().map(|node| node.name).collect();
    let mut ready = opened.engine("service fence", EngineOptions { drain: Drain::Skip, ..EngineOptions::default() })?;
    lease::take(&ready.engine, &opened.name, context).await?;

    let goal = Goal::Fence(FenceGoal { cluster, nodes, initiator: Initiator::User });
    let proposal = run::plan(&ready.engine, goal, context).await?;
    let approved = run::approve(proposal, &Consent::default())?;
    run::execute(&mut ready, approved, Progress::Hidden, CancellationToken::new()).await.map(drop)
}
