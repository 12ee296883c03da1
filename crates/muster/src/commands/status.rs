//! `muster status`: shows the state of every node, and the health of the other resources.

use std::collections::BTreeMap;

use muster_api::{HealthState, NodeStatus, Permission, StatusDocument};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::age;
use muster_cluster::health::HEALTH_NODES_MAX;
use muster_cluster::resources::expiry::text;
use muster_console::context::CommandContext;
use muster_console::output::events::tone;
use muster_console::output::table::table;
use muster_console::output::{Printer, conditions};
use muster_operations::inspect::status::{ClusterStatus, status};
use muster_types::{KeptItem, NodeName, Phase, ResourceKind, fold, fold_names};
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Show the nodes, services and volumes of a cluster, and what needs attention
///
/// Runs the health checks; for clusters of more than 32 nodes, it shows their last results instead.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster status\n  muster status demo --json\n\nExits with 0 if all nodes are ready and nothing else has failed or is unknown, 1 if no node is ready, else 3."
)]
pub(crate) struct Args {
    /// The cluster
    cluster: Option<String>,
}

/// The state of a cluster's nodes and other resources.
#[derive(Debug, Serialize, JsonSchema)]
struct StatusWithHosts {
    #[serde(flatten)]
    document: StatusDocument,
    /// The existing host of each node that has one, as the cluster file or its inventory names it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    hosts: BTreeMap<NodeName, String>,
}

documents! {
    const DOCUMENTS:
    "status" => StatusWithHosts,
}

const REMEDIES_SHOWN_MAX: usize = 5;

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Daily(1)),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::Look(Permission::Read)),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let ClusterStatus { document, hosts, is_leaving, status } =
        Box::pin(status(args.cluster.as_deref(), context)).await?;
    if !context.printer.is_text() {
        context.printer.json(&StatusWithHosts { document, hosts })?;
        return Ok(status);
    }
    if is_leaving {
        let name = &document.cluster;
        context.printer.note(&format!("Cluster {name} is being removed; to continue, run `muster down {name}`."));
    } else if document.nodes.is_empty() {
        context.printer.note(&format!("Cluster {} has no nodes.", document.cluster));
    }
    if document.nodes.is_empty() {
        return Ok(status);
    }
    show_nodes(&document.nodes, &hosts, &context.printer);
    show_remedies(&document, &context.printer);
    show_resources(&document, &context.printer);
    let (ends_at, idle_ms) = (document.ends_at, document.idle_ms);
    if ends_at.is_some() || idle_ms.is_some() {
        let used = document.used_at.map(|used| format!(" It was last used {} ago.", age(used))).unwrap_or_default();
        context.printer.note(&format!("{}.{used}", text::sentence(document.cluster.as_str(), ends_at, idle_ms)));
    }
    let seen = document.nodes.iter().filter_map(|node| node.health.as_ref().map(|health| health.at)).min();
    if let Some(seen) = seen.filter(|_| document.nodes.len() > HEALTH_NODES_MAX) {
        let message = format!("The health checks ran {} ago; to run them now, use `muster drift`.", age(seen));
        context.printer.note(&message);
    }
    Ok(status)
}

/// The table has the hosts if the names and addresses do not show them.
fn show_nodes(nodes: &[NodeStatus], hosts: &BTreeMap<NodeName, String>, printer: &Printer) {
    let is_hidden = |node: &NodeStatus| {
        hosts.get(&node.name).is_some_and(|host| host != node.name.as_str() && !node.addresses.contains(host))
    };
    let shows_hosts = nodes.iter().any(is_hidden);
    let rows = nodes.iter().map(|node| {
        let mut row = vec![
            node.name.to_string(),
            printer.data_tone(if node.drained { "drained" } else { node.phase.as_str() }, tone(node.phase)),
            node.addresses.join(","),
        ];
        row.extend(shows_hosts.then(|| hosts.get(&node.name).cloned().unwrap_or_default()));
        row.push(age(node.since));
        row.push(if node.reason.is_empty() { node.waiting_for.clone() } else { node.reason.clone() });
        row
    });
    let mut titles = vec!["NODE", "PHASE", "ADDRESS", "HOST", "SINCE", "WHY"];
    titles.retain(|title| shows_hosts || *title != "HOST");
    printer.line(&table(printer, &titles, rows));
}

/// Shows the first remedies for nodes that are not ready, each once.
fn show_remedies(document: &StatusDocument, printer: &Printer) {
    let mut remedies: Vec<(&str, Vec<&str>)> = Vec::new();
    for condition in &document.conditions {
        let is_failing = condition.kind == ResourceKind::Node && condition.is_outage();
        if !is_failing || condition.remedy.is_empty() || is_ready(document, &condition.name) {
            continue;
        }
        match remedies.iter_mut().find(|(remedy, _)| *remedy == condition.remedy) {
            Some((_, nodes)) => nodes.push(&condition.name),
            None => remedies.push((&condition.remedy, vec![&condition.name])),
        }
    }
    let has_more = remedies.len() > REMEDIES_SHOWN_MAX;
    for (remedy, nodes) in remedies.into_iter().take(REMEDIES_SHOWN_MAX) {
        printer.hint(&format!("{}: {remedy}", fold_names(nodes)));
    }
    if has_more {
        printer.hint("`muster explain NODE` has the remedies for the other nodes");
    }
}

fn is_ready(document: &StatusDocument, name: &str) -> bool {
    document.nodes.iter().any(|node| node.name.as_str() == name && node.phase == Phase::Ready)
}

/// Shows services, volumes and backups, and other resources if they need attention.
fn show_resources(document: &StatusDocument, printer: &Printer) {
    let mut shown = document.conditions.clone();
    shown.retain(|condition| match condition.kind {
        ResourceKind::Service | ResourceKind::Volume | ResourceKind::Backup | ResourceKind::File => true,
        // The table of nodes has the reasons of all others.
        ResourceKind::Node => condition.needs_attention() && is_ready(document, &condition.name),
        // Inactive ones are silenced.
        ResourceKind::Disk | ResourceKind::Host => condition.state != HealthState::Healthy,
        _ => condition.needs_attention(),
    });
    if !shown.is_empty() {
        printer.line("");
        conditions::print(printer, &shown);
    }
    if let Some(kept) = KeptItem::summary(&document.kept) {
        printer.line(&format!("\n{kept}"));
    }
    if !document.renewed.is_empty() {
        printer.note(&format!("Renewed the certificate of {}.", fold(&document.renewed)));
    }
}
