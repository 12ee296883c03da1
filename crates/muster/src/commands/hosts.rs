//! `muster node addresses`: prints the names and addresses of nodes, or writes them to /etc/hosts.

use std::net::IpAddr;

use muster_api::Permission;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::hosts::hosts_file::FILE;
use muster_console::context::CommandContext;
use muster_console::output::printer::Tone;
use muster_operations::nodes::addresses;
use muster_store::NodeRecord;
use muster_types::{ClusterName, NodeName};
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Print the names and addresses of a cluster's nodes, or add them to /etc/hosts
///
/// `--write` adds them to /etc/hosts in a marked section; `muster down` removes them.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster node addresses\n  sudo muster node addresses --write demo     then: ping web-1.demo\n  \
                        muster node addresses --json"
)]
pub(crate) struct Args {
    /// The cluster
    cluster: Option<String>,
    /// Write the names to /etc/hosts
    #[arg(long)]
    write: bool,
    /// Remove the cluster's names from /etc/hosts; the cluster need not exist any more
    #[arg(long, conflicts_with = "write", requires = "cluster")]
    forget: bool,
}

impl Args {
    fn route(&self) -> Route {
        match self {
            // Removing names does not need the cluster.
            Self { forget: true, .. } => Route::Here,
            Self { write: true, .. } => Route::HereOnly,
            _ => Route::Look(Permission::Read),
        }
    }
}

/// The nodes of a cluster and their addresses.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct HostList<'a> {
    version: Version,
    cluster: &'a ClusterName,
    nodes: Vec<NodeAddresses<'a>>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct NodeAddresses<'a> {
    name: &'a NodeName,
    /// The first one is the one that other nodes use.
    addresses: &'a [IpAddr],
}

documents! {
    const DOCUMENTS:
    "hosts" => HostList<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("node", 1, "addresses")),
    documents: &[DOCUMENTS],
    execution: |args| Execution::new(args.route()),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let printer = &context.printer;
    if args.forget {
        let name = args.cluster.unwrap_or_default();
        let name: ClusterName =
            name.parse().map_err(|error| Failure::usage(error, "give a cluster name, such as `demo`"))?;
        addresses::forget(&name)?;
        printer.note(&format!("names of {name} removed from {FILE}"));
        return Ok(ExitStatus::DONE);
    }
    let opened = context.open(args.cluster.as_deref()).await?;
    let nodes = opened.nodes().await?;
    if !args.write {
        if printer.is_text() {
            printer.data(&addresses::lines(&opened.name, &nodes));
            return Ok(ExitStatus::DONE);
        }
        let nodes = nodes.iter().map(|node| NodeAddresses { name: &node.name, addresses: &node.addresses });
        printer.json(&HostList { version: VERSION, cluster: &opened.name, nodes: nodes.collect() })?;
        return Ok(ExitStatus::DONE);
    }
    addresses::write(&opened.name, &nodes)?;
    printer.note(&format!(
        "names of {} nodes written to {FILE}, such as {}",
        nodes.len(),
        example(&opened.name, &nodes)
    ));
    if !addresses::are_reachable(&nodes).await {
        let warning = "this machine cannot reach their addresses";
        printer.note(&format!("{} {warning}", printer.tone("warning:", Tone::Busy)));
        printer.hint("nodes of the provider `local` are reachable only with `local: { uplink: true }` in the file, as root; otherwise use `muster forward`");
    }
    Ok(ExitStatus::DONE)
}

fn example(cluster: &ClusterName, nodes: &[NodeRecord]) -> String {
    nodes.first().map_or_else(String::new, |node| format!("{}.{cluster}", node.name))
}
