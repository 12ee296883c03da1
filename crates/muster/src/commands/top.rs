//! `muster top`: shows CPU, memory and processes of nodes, live.

use std::io::IsTerminal as _;
use std::time::Duration;

use muster_api::Permission;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::bytes;
use muster_cluster::open::Opened;
use muster_cluster::select::select;
use muster_console::context::CommandContext;
use muster_console::output::events::tone;
use muster_console::output::printer::{Tone, terminal_size};
use muster_console::output::table::table;
use muster_console::values::parse_duration;
use muster_operations::inspect::usage::{LatestSamples, Usage, cpus, current, start, when_sampled};
use muster_store::NodeRecord;
use muster_types::{NodeName, Phase};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Interval between updates of phases and reasons, for which the provider is asked.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);
/// Show CPU, memory and processes of a cluster's nodes, live
///
/// Runs until Ctrl-C on a terminal; otherwise, and with --json, prints once.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster top\n  muster top @compute          only this group\n  muster top --json")]
pub(crate) struct Args {
    /// The nodes: web-1, web-[1-3], @group, *; CLUSTER:NODES for another cluster
    #[arg(default_value = "*")]
    nodes: String,
    /// Interval between updates
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = parse_duration)]
    every: Duration,
}

/// The load of each node.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct UsageList<'a> {
    version: Version,
    nodes: Vec<BusyNode<'a>>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct BusyNode<'a> {
    name: &'a NodeName,
    phase: Phase,
    /// What is wrong with it, as in `muster status`; empty if nothing is.
    reason: &'a str,
    #[serde(flatten)]
    load: Load<'a>,
}

#[derive(Debug, Serialize, JsonSchema)]
#[serde(untagged)]
enum Load<'a> {
    Seen {
        /// Total of all processes.
        memory_bytes: u64,
        processes: usize,
        /// Number of busy CPUs; null if there was time for only one sample.
        cpus: Option<f64>,
    },
    Unseen {
        /// Why there is no data.
        error: &'a str,
    },
}

documents! {
    const DOCUMENTS:
    "top" => UsageList<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Inspect(2)),
    documents: &[DOCUMENTS],
    execution: |_| Execution { ends_with_reader: true, ..Execution::new(Route::Look(Permission::Operate)) },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let (opened, nodes) = select(&args.nodes, context).await?;
    let (samples, supervisor) = start(&opened, &nodes, args.every)?;
    let live = context.printer.is_text() && std::io::stdout().is_terminal();
    let status = if live {
        Screen { opened: &opened, nodes: &nodes, samples: &samples }.draw(args.every, context).await
    } else {
        once(&opened, &samples, &nodes, context).await
    };
    supervisor.token().cancel();
    status
}

fn rows(samples: &LatestSamples, nodes: &[NodeRecord], context: &CommandContext) -> Vec<Vec<String>> {
    let samples = samples.borrow();
    let row = |node: &NodeRecord| {
        let phase = context.printer.data_tone(node.phase.as_str(), tone(node.phase));
        let [cpu, memory, processes, why] = match samples.get(&node.name) {
            Some(Usage::Samples(now, before)) => [
                before.as_ref().map_or_else(|| "…".to_owned(), |before| format!("{:.2}", cpus(now, before))),
                bytes(now.memory),
                now.processes.to_string(),
                node.reason.clone(),
            ],
            Some(Usage::Silent(reason)) => ["-", "-", "-", reason].map(str::to_owned),
            None => ["…", "…", "…", ""].map(str::to_owned),
        };
        vec![node.name.to_string(), phase, cpu, memory, processes, why]
    };
    nodes.iter().map(row).collect()
}

const HEADER: [&str; 6] = ["NODE", "PHASE", "CPUS", "MEMORY", "PROCESSES", "WHY"];

/// The nodes that are shown live.
struct Screen<'a> {
    opened: &'a Opened,
    nodes: &'a [NodeRecord],
    samples: &'a LatestSamples,
}

impl Screen<'_> {
    /// Redraws the table until Ctrl-C.
    async fn draw(self, every: Duration, context: &CommandContext) -> Result<ExitStatus, Failure> {
        let Self { opened, nodes, samples } = self;
        let printer = &context.printer;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut tick = tokio::time::interval(every.min(Duration::from_secs(1)));
        let update_after = |pause| async move {
            tokio::time::sleep(pause).await;
            current(opened, nodes).await
        };
        let (mut now, mut update) = (nodes.to_vec(), Box::pin(update_after(Duration::ZERO)));
        loop {
            tokio::select! {
                // It continues in the next round.
                updated = &mut update => (now, update) = (updated?, Box::pin(update_after(every.max(STATUS_INTERVAL)))),
                // Nothing needs to be completed.
                _ = interrupt.recv() => return Ok(ExitStatus::DONE),
                // The timer only triggers a redraw.
                _ = tick.tick() => {}
            }
            let text = table(printer, &HEADER, rows(samples, &now, context));
            let height = terminal_size().1.saturating_sub(3).max(2);
            let shown: Vec<&str> = text.lines().take(height).collect();
            let hidden = text.lines().count().saturating_sub(height);
            let more = if hidden > 0 { format!(", {hidden} more not shown") } else { String::new() };
            let title = printer
                .data_tone(&format!("{}: {} nodes{more}; press Ctrl-C to exit", opened.name, now.len()), Tone::Strong);
            printer.screen(&format!("{title}\n{}", shown.join("\n")));
        }
    }
}

/// Takes two samples of each node and prints them.
async fn once(
    opened: &Opened,
    samples: &LatestSamples,
    nodes: &[NodeRecord],
    context: &CommandContext,
) -> Result<ExitStatus, Failure> {
    let nodes = &when_sampled(opened, samples, nodes).await?;
    if context.printer.is_text() {
        context.printer.line(&table(&context.printer, &HEADER, rows(samples, nodes, context)));
        return Ok(ExitStatus::DONE);
    }
    let samples = samples.borrow();
    let nodes = nodes.iter().map(|node| {
        let load = match samples.get(&node.name) {
            Some(Usage::Samples(now, before)) => Load::Seen {
                memory_bytes: now.memory,
                processes: now.processes,
                cpus: before.as_ref().map(|before| cpus(now, before)),
            },
            Some(Usage::Silent(reason)) => Load::Unseen { error: reason },
            None => Load::Unseen { error: "it does not answer" },
        };
        BusyNode { name: &node.name, phase: node.phase, reason: &node.reason, load }
    });
    context.printer.json(&UsageList { version: VERSION, nodes: nodes.collect() })?;
    Ok(ExitStatus::DONE)
}
