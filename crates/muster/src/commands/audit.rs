//! `muster audit`: shows who changed a cluster and by which plan, and changes of operators.

use std::time::Duration;

use muster_api::{Event, Permission};
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::state::audit::Action;
use muster_console::context::CommandContext;
use muster_console::output::printer::{Tone, one_line};
use muster_console::values::parse_duration;
use muster_controller::commands::caller_may;
use muster_operations::audit::{AuditLog, AuditRequest, read};
use muster_types::{ClusterName, NodeName, Timestamp};
use schemars::JsonSchema;
use serde::Serialize;

use crate::commands::logs::describe_event;
use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Show who did what to a cluster, and by which plan: decisions with reasons, provider calls with results
///
/// Includes commands on nodes, shells, events and queries with the user who ran them, and added or removed operators. The log
/// outlives the cluster. Known secrets, and values that look like passwords, are removed.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster audit\n  muster audit demo --since 24h --node web-1\n  muster audit --json"
)]
pub(crate) struct Args {
    /// The cluster, by name or by file
    cluster: Option<String>,
    /// Only entries of this last period: 30m, 24h
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    since: Option<Duration>,
    /// Only entries about this node
    #[arg(long)]
    node: Option<NodeName>,
    /// Include submitted, changed and cancelled tasks, which may be thousands
    #[arg(long)]
    tasks: bool,
}

/// The audit log of a cluster, oldest entry first.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct AuditResult<'a> {
    version: Version,
    /// The cluster; `None` if there is none.
    cluster: Option<&'a ClusterName>,
    entries: Vec<AuditEntry<'a>>,
    /// Commands on nodes, events, queries, and changes of operators; with `--tasks` also orders to the task queue.
    actions: Vec<Action>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct AuditEntry<'a> {
    /// The hash of the plan that caused it; null if the run had no plan.
    plan: Option<&'a str>,
    event: &'a Event,
}

documents! {
    const DOCUMENTS:
    "audit" => AuditResult<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Inspect(7)),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::Look(Permission::Read)),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let Args { cluster, since, node, tasks } = args;
    let request = AuditRequest { cluster, since, node, tasks, with_arguments: caller_may(Permission::Operate) };
    let AuditLog { cluster, entries, plans, actions } = read(&request, context).await?;
    let plan_of = |event: &Event| plans.get(&event.run).map(String::as_str);
    if !context.printer.is_text() {
        let entries = entries.iter().map(|event| AuditEntry { plan: plan_of(event), event }).collect();
        context.printer.json(&AuditResult { version: VERSION, cluster: cluster.as_ref(), entries, actions })?;
        return Ok(ExitStatus::DONE);
    }
    match &cluster {
        Some(cluster) if entries.is_empty() && actions.iter().all(|action| action.cluster.is_none()) => {
            context.printer.note(&format!("No matching audit entries for cluster `{cluster}`."));
        }
        Some(_) => {}
        None => context.printer.note("There are no clusters. For a removed cluster, run: muster audit NAME"),
    }
    let events = entries.iter().map(|event| (event.at, plan_of(event), describe_event(&event.body)));
    let mut lines: Vec<_> = events.chain(actions.iter().map(|action| (action.at, None, line(action)))).collect();
    lines.sort_by_key(|(at, ..)| *at);
    for (at, plan, text) in lines {
        show(at, plan, &text, context);
    }
    Ok(ExitStatus::DONE)
}

fn show(at: Timestamp, plan: Option<&str>, text: &str, context: &CommandContext) {
    let at = at.strftime("%Y-%m-%d %H:%M:%S%.3f").to_string();
    let plan = plan.map_or("-", |plan| &plan[..plan.len().min(8)]);
    let head = context.printer.data_tone(&format!("{at}  {plan:<8}"), Tone::Quiet);
    context.printer.line(&format!("{head}  {}", one_line(text)));
}

fn line(action: &Action) -> String {
    let end = match action.exit {
        Some(0) => "done".to_owned(),
        Some(code) => format!("failed with exit code {code}"),
        None => "still running, or interrupted".to_owned(),
    };
    format!("{}: {end}", action.summary())
}
