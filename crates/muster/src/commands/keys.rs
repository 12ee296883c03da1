//! `muster gossip keys`: lists and rotates the keys that encrypt a cluster's gossip.

use muster_api::{KeysRequest, Permission};
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::agents::gossip::GossipClient;
use muster_console::context::CommandContext;
use muster_console::output::table::table;
use muster_operations::gossip::keys::{self, key_name, send};
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// List or rotate the keys that encrypt the gossip between a cluster's nodes
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster gossip keys ls\n  muster gossip keys rotate    replace the key on all nodes"
)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the keys by a name that does not reveal them, with the number of nodes that have each
    #[command(name = "ls")]
    List,
    /// Replace the key on all nodes; continues an interrupted rotation
    Rotate,
}

impl Args {
    /// Whether the command changes the keys of nodes.
    pub(crate) fn changes(&self) -> bool {
        matches!(self.command, Command::Rotate)
    }
}

/// The keys of the nodes.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct KeyList {
    version: Version,
    /// How many nodes take part in the gossip.
    nodes: usize,
    keys: Vec<NamedKey>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct NamedKey {
    /// A hash that identifies the key, but does not reveal it.
    name: String,
    /// How many nodes have the key.
    nodes: usize,
    /// How many nodes encrypt with it.
    encrypting: usize,
}

/// The only key that all nodes have after the rotation.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct RotatedKey {
    version: Version,
    nodes: usize,
    /// Its name, as in `muster gossip keys ls`.
    key: String,
}

documents! {
    const DOCUMENTS:
    "keys-list" => KeyList,
    "keys-rotate" => RotatedKey,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("gossip", 5, "keys")),
    documents: &[DOCUMENTS],
    execution: |args| Execution {
        order: args.changes().then(|| "keys rotate".to_owned().into()),
        ..Execution::new(Route::Change(Permission::Admin))
    },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let peers = GossipClient::open(None, context).await?;
    match args.command {
        Command::List => list(&peers, context).await,
        Command::Rotate => rotate(&peers, context).await,
    }
}

async fn list(peers: &GossipClient, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let reply = send(peers, KeysRequest::List).await?;
    if !context.printer.is_text() {
        let keys = reply.keys.iter();
        let keys = keys.map(|key| NamedKey { name: key_name(&key.key), nodes: key.members, encrypting: key.primary });
        context.printer.json(&KeyList { version: VERSION, nodes: reply.members, keys: keys.collect() })?;
        return Ok(ExitStatus::DONE);
    }
    let of = |count: usize| format!("{count} of {}", reply.members);
    let rows = reply.keys.iter().map(|key| vec![key_name(&key.key), of(key.members), of(key.primary)]);
    context.printer.line(&table(&context.printer, &["KEY", "NODES", "ENCRYPT WITH IT"], rows));
    Ok(ExitStatus::DONE)
}

async fn rotate(peers: &GossipClient, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let (key, nodes) = keys::rotate(peers).await?;
    if context.printer.is_text() {
        context.printer.note(&format!("{nodes} nodes now use only the new key {key}."));
    } else {
        context.printer.json(&RotatedKey { version: VERSION, nodes, key })?;
    }
    Ok(ExitStatus::DONE)
}
