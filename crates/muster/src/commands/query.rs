//! `muster gossip query`: runs query handlers on nodes, and reports the answer of each.

use std::time::Duration;

use muster_api::{Answer, Permission};
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::agents::gossip::{GossipClient, payload};
use muster_cluster::state::audit::AuditedCommand;
use muster_console::context::CommandContext;
use muster_console::output::printer::{Tone, one_line, with_head};
use muster_console::values::parse_duration;
use muster_operations::gossip::queries::{QueryReport, query};
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Input, Route, Run, Section};
use crate::options::EntryNode;

/// Query many nodes at once: programs that the cluster file declares under `on: {"query:NAME": …}` answer
///
/// Returns as soon as all nodes have answered. Exits with 0 if all answered, 3 if some did, 1 if none did.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster gossip query load\n  muster gossip query version --nodes '@web' --timeout 30s\n  muster gossip query load --json"
)]
pub(crate) struct Args {
    /// The name of the query
    pub(crate) name: String,
    /// The payload, up to about 400 bytes; `-` reads standard input
    payload: Option<String>,
    /// The target nodes: web-1, web-[1-3], @group, TAG=VALUE
    #[arg(long, value_name = "NODES", default_value = "*")]
    pub(crate) nodes: String,
    /// How long to wait for nodes that do not answer
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_duration)]
    timeout: Duration,
    #[command(flatten)]
    entry: EntryNode,
}

/// The answers of nodes.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct QueryResult<'a> {
    version: Version,
    query: &'a str,
    /// One for each target node.
    answers: &'a [QueryReport],
}

impl Args {
    /// The payload is not logged: it may contain anything.
    fn order(&self) -> AuditedCommand {
        let action = format!("query {} to {}", self.name, self.nodes);
        AuditedCommand { nodes: Some(self.nodes.clone()), action, arguments: String::new() }
    }
}

documents! {
    const DOCUMENTS:
    "query" => QueryResult<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("gossip", 3, "query")),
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
    let reports = query(&peers, &args.nodes, &args.name, payload, args.timeout).await?;
    conclude(&args.name, &reports, context)
}

fn conclude(name: &str, reports: &[QueryReport], context: &CommandContext) -> Result<ExitStatus, Failure> {
    let printer = &context.printer;
    let good = reports.iter().filter(|report| report.is_good()).count();
    let status = match good {
        good if good == reports.len() => ExitStatus::DONE,
        0 => ExitStatus::FAILED,
        _ => ExitStatus::PARTLY,
    };
    if !printer.is_text() {
        printer.json(&QueryResult { version: VERSION, query: name, answers: reports })?;
        return Ok(status);
    }
    let width = reports.iter().map(|report| report.node.len()).max().unwrap_or_default();
    for QueryReport { node, answer } in reports {
        let node = one_line(node);
        let head = printer.data_tone(&format!("{node:width$}"), Tone::Quiet);
        let bad = |text: &str| printer.note(&format!("{node:width$}  {}", printer.tone(&one_line(text), Tone::Bad)));
        match answer {
            Some(Answer::Output { text }) if text.is_empty() => printer.line(&head),
            Some(Answer::Output { text }) => printer.line(&with_head(&format!("{head}  "), text)),
            Some(Answer::Failed { reason, text }) => {
                text.lines().for_each(bad);
                bad(reason);
            }
            Some(Answer::Nobody) => bad("it has no handler for this query"),
            Some(Answer::Other) => bad("it rejected the query as meant for another node"),
            Some(Answer::Refused { reason }) => bad(&format!("it refused the query: {reason}")),
            None => bad("no answer"),
        }
    }
    if reports.iter().all(|report| matches!(report.answer, Some(Answer::Nobody))) {
        printer.hint(&format!(
            "declare it in the cluster file, as in `on: {{ \"query:{name}\": uptime }}`, and run `muster up`"
        ));
    }
    Ok(status)
}
