//! `muster gossip rtt`: estimates the round-trip time between nodes.

use muster_api::Permission;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::agents::gossip::GossipClient;
use muster_console::context::CommandContext;
use muster_console::output::table::table;
use muster_operations::gossip::round_trips;
use muster_types::NodeName;
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Estimate the round-trip time between nodes
///
/// Sends no packets: nodes measure it with the pings that they exchange anyway.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster gossip rtt web-1 web-2\n  muster gossip rtt web-1          from web-1 to all others"
)]
pub(crate) struct Args {
    /// From this node
    from: NodeName,
    /// To this node; default: all others
    to: Option<NodeName>,
}

/// Round-trip times from one node to others.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct RoundTripList<'a> {
    version: Version,
    from: &'a NodeName,
    rtt: Vec<RoundTrip<'a>>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct RoundTrip<'a> {
    to: &'a str,
    rtt_ms: f64,
}

documents! {
    const DOCUMENTS:
    "rtt" => RoundTripList<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("gossip", 8, "rtt")),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::Look(Permission::Read)),
    run: Run::Command(|args, context| Box::pin(async move { run(&args, context).await })),
};

async fn run(args: &Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let peers = GossipClient::open(None, context).await?;
    let from = &peers.node_called(&args.from)?;
    let to = args.to.as_ref().map(|to| peers.node_called(to)).transpose()?;
    let times = round_trips::estimate(&peers, from, to.as_ref()).await?;
    if !context.printer.is_text() {
        let rtt = times.iter().map(|(to, rtt_ms)| RoundTrip { to, rtt_ms: *rtt_ms }).collect();
        context.printer.json(&RoundTripList { version: VERSION, from, rtt })?;
        return Ok(ExitStatus::DONE);
    }
    let rows = times.iter().map(|(to, ms)| vec![from.to_string(), to.clone(), format!("{ms:.3} ms")]);
    context.printer.line(&table(&context.printer, &["FROM", "TO", "RTT"], rows));
    Ok(ExitStatus::DONE)
}
