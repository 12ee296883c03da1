//! `muster gossip info`: shows gossip statistics, tags and event handlers of a node.

use muster_api::Permission;
use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::agents::gossip::GossipClient;
use muster_console::context::CommandContext;
use muster_types::NodeName;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Show gossip statistics, tags and event handlers of a node
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster gossip info web-1\n  muster gossip info web-1 --metrics    metrics for Prometheus"
)]
pub(crate) struct Args {
    /// The node; default: the first that answers
    node: Option<NodeName>,
    /// Print all metrics in the text format of Prometheus
    #[arg(long)]
    metrics: bool,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("gossip", 7, "info")),
    documents: &[&[DocumentType::of::<muster_api::InfoReply>("info")]],
    execution: |_| Execution::new(Route::Look(Permission::Read)),
    run: Run::Command(|args, context| Box::pin(async move { run(&args, context).await })),
};

async fn run(args: &Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let peers = GossipClient::open(None, context).await?;
    let node = args.node.as_ref().map(|node| peers.node_called(node)).transpose()?;
    if args.metrics {
        let text = match &node {
            Some(node) => peers.ask_one(node, async |agent| agent.metrics().await).await?,
            None => peers.ask(|agent| async move { agent.metrics().await }).await?,
        };
        context.printer.line(text.trim_end());
        return Ok(ExitStatus::DONE);
    }
    let info = match &node {
        Some(node) => peers.ask_one(node, async |agent| agent.info().await).await?,
        None => peers.ask(|agent| async move { agent.info().await }).await?,
    };
    if !context.printer.is_text() {
        context.printer.json(&info)?;
        return Ok(ExitStatus::DONE);
    }
    let printer = &context.printer;
    printer.line(&format!("{} (muster {})", info.node, info.version));
    let section = |title: &str, pairs: Vec<(String, String)>| {
        if !pairs.is_empty() {
            printer.line(&format!("{title}:"));
        }
        for (key, value) in pairs {
            printer.line(&format!("  {key} = {value}"));
        }
    };
    section("gossip", info.gossip.into_iter().collect());
    section("tags", info.tags.into_iter().collect());
    section("handlers", info.handlers.into_iter().map(|handler| (handler.on, handler.run)).collect());
    Ok(ExitStatus::DONE)
}
