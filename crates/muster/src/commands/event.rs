//! `muster gossip event`: triggers the event handlers that the cluster file declares.

use std::time::Duration;

use muster_api::Permission;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::agents::gossip::{GossipClient, What, payload};
use muster_cluster::state::audit::AuditedCommand;
use muster_console::context::CommandContext;
use muster_console::values::parse_duration;
use muster_operations::gossip::events;
use muster_types::fold_names;
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Input, Route, Run, Section};
use crate::options::EntryNode;

/// Start programs on many nodes at once: those that the cluster file declares under `on: {"user:NAME": …}`
///
/// The event is signed by you, lists its nodes and expires. Any agent forwards it, and each node verifies it. This command does
/// not wait for the programs: if you need their output, use `muster gossip query`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster gossip event deploy v1.2\n  muster gossip event reload --nodes '@web'\n  \
                        git rev-parse HEAD | muster gossip event deploy -\n\nThe programs get the same input as Serf handlers: SERF_USER_EVENT and \
                        others in their environment, the payload on standard input.")]
pub(crate) struct Args {
    /// The name of the event
    pub(crate) name: String,
    /// The payload, up to about 400 bytes; `-` reads standard input
    payload: Option<String>,
    /// The target nodes: web-1, web-[1-3], @group, TAG=VALUE
    #[arg(long, value_name = "NODES", default_value = "*")]
    pub(crate) nodes: String,
    /// How long nodes accept the event, for example nodes that are disconnected at the moment
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_duration)]
    expires: Duration,
    #[command(flatten)]
    entry: EntryNode,
}

/// An event that was sent.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct EventResult<'a> {
    version: Version,
    event: &'a str,
    /// The target nodes.
    nodes: &'a [String],
}

impl Args {
    /// The payload is not logged: it may contain anything.
    fn order(&self) -> AuditedCommand {
        let action = format!("event {} to {}", self.name, self.nodes);
        AuditedCommand { nodes: Some(self.nodes.clone()), action, arguments: String::new() }
    }
}

documents! {
    const DOCUMENTS:
    "event" => EventResult<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("gossip", 2, "event")),
    documents: &[DOCUMENTS],
    execution: |args| Execution {
        input: Input::Everything,
        order: Some(args.order()),
        ..Execution::new(Route::Look(Permission::Operate))
    },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let payload = payload(args.payload.as_deref())?;
    let peers = GossipClient::open(args.entry.via.as_ref(), context).await?;
    let what = What { kind: "event", name: args.name.clone(), payload, lasts: args.expires };
    let targets = events::send(&peers, what, &args.nodes).await?;
    if context.printer.is_text() {
        let (count, nodes) = (targets.nodes.len(), fold_names(targets.nodes.iter().map(String::as_str)));
        context.printer.note(&format!("`{}` sent to {count} nodes: {nodes}", args.name));
    } else {
        context.printer.json(&EventResult { version: VERSION, event: &args.name, nodes: &targets.nodes })?;
    }
    Ok(ExitStatus::DONE)
}
