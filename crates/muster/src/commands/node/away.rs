//! `muster node away` and `muster node back`.

use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_operations::nodes::away::{self, AwayList};
use muster_types::fold;

/// Mark nodes as away, so that runs and healing leave them out
///
/// Access that ends meanwhile stays pending in the status. The mark ends when the node has booted and its agent answers.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster node away store-1 --reason 'new power supply'")]
pub(super) struct Away {
    /// Nodes: web-1, web-[1-3,7], @group, separated by commas; CLUSTER:NODES for another cluster
    nodes: String,
    /// Why, for the status
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

/// End the mark of nodes that are away, such as a host that returns with a new system or address
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster node back store-1")]
pub(super) struct Back {
    /// Nodes: web-1, web-[1-3,7], @group, '*', separated by commas; CLUSTER:NODES for another cluster
    nodes: String,
}

pub(super) const DOCUMENTS: &[DocumentType] =
    &[DocumentType::of::<AwayList>("node-away"), DocumentType::of::<AwayList>("node-back")];

pub(super) async fn mark(args: Away, context: &CommandContext) -> Result<ExitStatus, Failure> {
    show(away::mark(&args.nodes, args.reason.as_deref(), context).await?, context)
}

pub(super) async fn unmark(args: Back, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let status = show(away::unmark(&args.nodes, context).await?, context)?;
    context.printer.hint("`muster up` gives the nodes what they have missed");
    Ok(status)
}

fn show(list: AwayList, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let printer = &context.printer;
    if !printer.is_text() {
        printer.json(&list)?;
    } else if list.away.is_empty() {
        printer.line("No node is away.");
    } else {
        printer.line(&format!("Away: {}.", fold(&Vec::from_iter(list.away))));
    }
    Ok(ExitStatus::DONE)
}
