//! `muster gossip monitor`: streams gossip events as seen by a node.

use muster_api::Permission;
use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::agents::gossip::GossipClient;
use muster_console::context::CommandContext;
use muster_console::output::printer::{Tone, one_line, with_head};

use crate::declaration::{Declaration, Execution, Route, Run, Section};
use crate::options::EntryNode;

/// Stream members, events, queries and handler output, as seen by one node
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster gossip monitor\n  muster gossip monitor --via web-2 --jsonl\n\nPress Ctrl-C to stop."
)]
pub(crate) struct Args {
    #[command(flatten)]
    entry: EntryNode,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("gossip", 6, "monitor")),
    documents: &[&[DocumentType::of::<muster_api::MonitorEvent>("monitor")]],
    execution: |_| Execution { ends_with_reader: true, ..Execution::new(Route::Look(Permission::Read)) },
    run: Run::Command(|args, context| Box::pin(async move { run(&args, context).await })),
};

async fn run(args: &Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let peers = GossipClient::open(args.entry.via.as_ref(), context).await?;
    let (node, mut events) = peers
        .ask(|agent| async move {
            let events = agent.monitor().await?;
            Ok((agent.endpoint().node.clone(), events))
        })
        .await?;
    context.printer.note(&format!("Watching events as seen by {node}."));
    while let Some(event) = events.next().await.map_err(anyhow::Error::from)? {
        if context.printer.is_text() {
            let at = context.printer.data_tone(&event.at.strftime("%H:%M:%S%.3f").to_string(), Tone::Quiet);
            context.printer.line(&with_head(&format!("{at} {:14} ", one_line(&event.event)), &event.text));
        } else {
            context.printer.json_line(&event)?;
        }
        if !context.printer.is_read() {
            return Ok(ExitStatus::DONE);
        }
    }
    Err(Failure::new(
        format!("{node} closed the connection"),
        "watch another one with `--via`",
        ExitStatus::UNREACHABLE,
    ))
}
