//! `muster gossip reachability`: tests whether gossip messages reach every member, and whether answers return.

use std::collections::BTreeSet;

use muster_api::Permission;
use muster_app::document::{VERSION, Version, milliseconds};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::duration;
use muster_cluster::agents::gossip::GossipClient;
use muster_console::context::CommandContext;
use muster_operations::gossip::queries::{Reachability, reachability};
use muster_types::{NodeName, fold_names};
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};
use crate::options::EntryNode;

/// Test whether gossip messages reach every live node, and whether answers return
///
/// Exits with 0 if all nodes answer, 3 if some do not.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster gossip reachability\n  muster gossip reachability --via web-2    test from web-2"
)]
pub(crate) struct Args {
    #[command(flatten)]
    entry: EntryNode,
}

/// The result of the reachability test.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ReachabilityResult<'a> {
    version: Version,
    /// The node that sent the messages.
    from: &'a NodeName,
    answered: &'a BTreeSet<String>,
    /// Nodes that are considered alive but did not answer.
    silent: &'a [&'a String],
    /// Time from the request to the last answer.
    last_answer_ms: u64,
}

documents! {
    const DOCUMENTS:
    "reachability" => ReachabilityResult<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("gossip", 9, "reachability")),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::Look(Permission::Read)),
    run: Run::Command(|args, context| Box::pin(async move { run(&args, context).await })),
};

async fn run(args: &Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let peers = GossipClient::open(args.entry.via.as_ref(), context).await?;
    let Reachability { node, asked, answered, last } = reachability(&peers).await?;
    let silent: Vec<&String> = asked.difference(&answered).collect();
    let status = if silent.is_empty() { ExitStatus::DONE } else { ExitStatus::PARTLY };
    if !context.printer.is_text() {
        let last_answer_ms = milliseconds(last);
        let document =
            ReachabilityResult { version: VERSION, from: &node, answered: &answered, silent: &silent, last_answer_ms };
        context.printer.json(&document)?;
        return Ok(status);
    }
    let (count, all, took) = (answered.len(), asked.len(), duration(last.as_millis()));
    context.printer.line(&format!("{count} of {all} nodes answered {node} within {took}"));
    if !silent.is_empty() {
        let silent = fold_names(silent.iter().map(|node| node.as_str()));
        context.printer.line(&format!("no answer: {silent}"));
        context.printer.hint("`muster explain NODE` shows which other nodes cannot reach it");
    }
    Ok(status)
}
