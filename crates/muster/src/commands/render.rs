//! `muster file render`: prints the configuration that a node would receive.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_authoring::render::{RenderRequest, render};
use muster_console::context::CommandContext;
use muster_types::NodeName;
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};
use crate::options::{FileOption, ReadingArgs};

/// Print the exact configuration that nodes would receive
///
/// For nodes of an Occopus infrastructure, this is the user-data that Occopus would generate. `--json` also contains the
/// document for the agent.
///
/// Uses the addresses of the running cluster if it exists, unless others are given. A node with a given address is treated as
/// joined, with 2 CPUs and 2 GiB of memory if its real values are unknown. Secrets appear as
/// `<secret RECIPE/NAME>`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster file render cluster.yaml --node web-1 --any-address 203.0.113.7,10.0.0.7\n  \
                        muster file render --address web-1=10.0.0.1 --address web-2=10.0.0.2"
)]
pub(crate) struct Args {
    /// The cluster file; default: cluster.yaml or cluster.yml in this folder
    file: Option<PathBuf>,
    #[command(flatten)]
    file_option: FileOption,
    /// Only this node
    #[arg(long, value_name = "NODE")]
    node: Option<NodeName>,
    /// Address of a node, or several separated by commas: the first is the one that other nodes use
    #[arg(long = "address", value_name = "NODE=IP[,IP…]", value_parser = parse_address)]
    addresses: Vec<(NodeName, Vec<IpAddr>)>,
    /// Use these two addresses for every node
    #[arg(long, value_name = "PUBLIC,PRIVATE", value_parser = parse_pair)]
    any_address: Option<Addresses>,
    #[command(flatten)]
    reading: ReadingArgs,
    /// Show the values of secrets
    #[arg(long)]
    show_secrets: bool,
}

/// A command-line argument that contains several addresses.
#[derive(Debug, Clone)]
struct Addresses(Vec<IpAddr>);

/// The configuration that nodes would receive.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct RenderResult<'a> {
    version: Version,
    nodes: Vec<RenderedNode<'a>>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct RenderedNode<'a> {
    name: &'a NodeName,
    /// SHA-256 of the document, in lower-case hex.
    hash: &'a str,
    /// `#cloud-config` and YAML, for the agent.
    document: &'a str,
    /// User-data for a cloud, if it differs from the document: only for Occopus infrastructures.
    #[serde(skip_serializing_if = "Option::is_none")]
    user_data: Option<&'a str>,
}

fn parse_addresses(text: &str) -> Result<Vec<IpAddr>, String> {
    text.split(',').map(|part| part.trim().parse().map_err(|_| format!("`{part}` is not an IP address"))).collect()
}

fn parse_pair(text: &str) -> Result<Addresses, String> {
    let addresses = parse_addresses(text)?;
    if addresses.len() != 2 {
        return Err("expected two addresses: PUBLIC,PRIVATE".to_owned());
    }
    Ok(Addresses(addresses))
}

fn parse_address(text: &str) -> Result<(NodeName, Vec<IpAddr>), String> {
    let (name, addresses) = text.split_once('=').ok_or("expected NODE=IP, as in web-1=10.0.0.1")?;
    Ok((name.parse().map_err(|error| format!("{error}"))?, parse_addresses(addresses)?))
}

documents! {
    const DOCUMENTS:
    "render" => RenderResult<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("file", 1, "render")),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::Here),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let Args { file, file_option, node, addresses, any_address, reading, show_secrets } = args;
    let file = file_option.or(file.as_deref()).map(Path::to_owned);
    let any_address = any_address.map(|any| any.0);
    let request = RenderRequest { file, reading: reading.options(), node, addresses, any_address, show_secrets };
    let documents = render(&request, context).await?;
    if !context.printer.is_text() {
        let nodes = documents.iter().map(|(name, rendered)| RenderedNode {
            name,
            hash: rendered.document.hash(),
            document: rendered.document.text(),
            user_data: rendered.user_data.as_deref(),
        });
        context.printer.json(&RenderResult { version: VERSION, nodes: nodes.collect() })?;
        return Ok(ExitStatus::DONE);
    }
    for (name, rendered) in &documents {
        if documents.len() > 1 {
            context.printer.line(&format!("--- # {name}"));
        }
        context.printer.data(rendered.user_data.as_deref().unwrap_or(rendered.document.text()));
    }
    Ok(ExitStatus::DONE)
}
