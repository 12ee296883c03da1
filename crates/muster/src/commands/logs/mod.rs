//! `muster logs`: shows the events of a cluster, the output of a node's configuration, or the journals of nodes.

mod journal;

use muster_api::{EventBody, LogLine, LogStream, Permission};
use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::open::Opened;
use muster_console::context::CommandContext;
use muster_console::output::printer::{Tone, one_line, with_head};
use muster_operations::logs::{console, steps};
use muster_types::NodeName;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Maximum number of lines that can be requested.
const LINES_MAX: u32 = 100_000;

/// Show a cluster's events, the output of a node's configuration, or the journals of nodes
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster logs                        events of the cluster\n  \
                        muster logs web-1 --follow         output of its configuration, live\n  \
                        muster logs web-1 --step 'runcmd[0]'\n  muster logs web-1 --console        console of the machine; also with --follow\n  \
                        muster logs '*' --journal --grep 'out of memory' --since 2d\n  \
                        muster logs @web --journal --unit nginx --follow")]
pub(crate) struct Args {
    /// The node, or with --journal a node set; default: the events of the cluster, which are kept after `down`
    node: Option<String>,
    /// Number of lines from the end
    #[arg(short = 'n', long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=i64::from(LINES_MAX)))]
    lines: u32,
    /// Only this step of the configuration
    #[arg(long, requires = "node", value_name = "STEP")]
    step: Option<String>,
    /// Keep printing new lines
    #[arg(short, long, requires = "node")]
    follow: bool,
    /// Show the machine's console instead
    #[arg(long, requires = "node")]
    console: bool,
    /// Search the journals of these nodes instead, and merge them by time
    #[arg(long, requires = "node", conflicts_with_all = ["console", "step"])]
    journal: bool,
    #[command(flatten)]
    filter: journal::Filter,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Daily(6)),
    documents: &[&[DocumentType::of::<LogLine>("logs")], journal::DOCUMENTS],
    execution: |args| match args.node.as_ref().filter(|_| args.journal) {
        Some(nodes) => journal::execution(nodes),
        None => Execution { ends_with_reader: true, ..Execution::new(Route::Look(Permission::Read)) },
    },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let Some(node) = &args.node else { return events(&args, context).await };
    if args.journal {
        return Box::pin(journal::run(node.clone(), args, context)).await;
    }
    // The name of a host may have dots.
    for part in node.split('.') {
        NodeName::new(part).map_err(|error| Failure::usage(error, "name one node; `--journal` takes several"))?;
    }
    let opened = context.open(None).await?;
    if args.console {
        return show_console(&args, node, &opened, context).await;
    }
    let record = steps::find_node(&opened, node).await?;
    let mut empty = true;
    let print = |line: LogLine| {
        empty = false;
        if context.printer.is_text() {
            let mark = if line.stream == LogStream::Stderr { "!" } else { " " };
            let head = context
                .printer
                .data_tone(&format!("{} {}{mark}", line.at.strftime("%H:%M:%S%.3f"), line.step), Tone::Quiet);
            context.printer.line(&with_head(&format!("{head} "), &line.text));
        } else {
            context.printer.json_line(&line)?;
        }
        Ok(())
    };
    let request = steps::Request {
        lines: usize::try_from(args.lines).unwrap_or(usize::MAX),
        step: args.step.as_deref(),
        follow: args.follow,
    };
    steps::read(&opened, &record, request, print, context).await?;
    if empty && context.printer.is_text() {
        context.printer.note(&format!("The configuration steps of {node} have no output."));
    }
    Ok(ExitStatus::DONE)
}

async fn show_console(
    args: &Args,
    node: &str,
    opened: &Opened,
    context: &CommandContext,
) -> Result<ExitStatus, Failure> {
    let record = steps::find_node(opened, node).await?;
    let Some(machine) = &record.machine else {
        return Err(Failure::new(format!("{node} has no machine yet"), "create it: `muster up`", ExitStatus::FAILED));
    };
    let lines = usize::try_from(args.lines).unwrap_or(usize::MAX);
    console::read(
        opened,
        machine,
        console::Extent { lines, follow: args.follow },
        |line| context.printer.line(line),
        context,
    )
    .await?;
    Ok(ExitStatus::DONE)
}

/// Prints the event log, which is kept after the cluster is removed.
async fn events(args: &Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let store = context.store()?;
    let cluster = context.choose(store.as_ref(), None).await?;
    let lines = usize::try_from(args.lines).unwrap_or(usize::MAX);
    let events = store.events(&cluster, lines).await?;
    if events.is_empty() {
        context.printer.note(&format!("No events found for cluster `{cluster}`."));
    }
    for event in events {
        if !context.printer.is_text() {
            context.printer.json_line(&event)?;
            continue;
        }
        let at = context.printer.data_tone(&event.at.strftime("%Y-%m-%d %H:%M:%S%.3f").to_string(), Tone::Quiet);
        context.printer.line(&format!("{at}  {}", one_line(&describe_event(&event.body))));
    }
    Ok(ExitStatus::DONE)
}

/// Formats an event on one line.
pub(crate) fn describe_event(body: &EventBody) -> String {
    match body {
        EventBody::RunStarted { cluster, command } => format!("{command} of {cluster} started"),
        EventBody::Planned { create, start, configure, replace, remove, keep, changes } => {
            let nodes = format!(
                "planned: create {create}, start {start}, configure {configure}, replace {replace}, remove {remove}, keep {keep}"
            );
            [&[nodes], changes.as_slice()].concat().join("; ")
        }
        EventBody::Image { image, step, .. } if step.is_empty() => format!("image {image}: ready"),
        EventBody::Image { image, step, detail } if detail.is_empty() => format!("image {image}: {step}"),
        EventBody::Image { image, step, detail } => format!("image {image}: {step}: {detail}"),
        EventBody::Ordered { by, plan, .. } if plan.is_empty() => format!("by {by}"),
        EventBody::Ordered { by, plan, .. } => format!("by {by}, plan {plan}"),
        EventBody::Decided { node, verb, reason, machine } => {
            let machine = machine.as_ref().map(|machine| format!(" (machine {machine})")).unwrap_or_default();
            format!("{node}: decided to {verb}: {reason}{machine}")
        }
        EventBody::Called { order, node, machine, error, duration_ms } => {
            let subject: Vec<String> =
                node.iter().map(ToString::to_string).chain(machine.iter().map(ToString::to_string)).collect();
            let end = error.as_ref().map_or_else(|| "done".to_owned(), |error| format!("failed: {error}"));
            format!("provider: {order} {}: {end}, {duration_ms} ms", subject.join(" ")).replace(" :", ":")
        }
        EventBody::Intent { node, action, token } => format!("{node}: about to {action} ({token})"),
        EventBody::Checked { provider, topic, found } => format!("{provider}: {topic}: {found}"),
        EventBody::Recorded { node, action } => format!("{node}: {action} recorded"),
        EventBody::Phase { node, phase, waiting_for, reason } => {
            let why = if reason.is_empty() { waiting_for } else { reason };
            if why.is_empty() { format!("{node}: {phase}") } else { format!("{node}: {phase} ({why})") }
        }
        EventBody::Step { node, step, outcome, index, total, .. } => {
            format!("{node}: step {} of {total}, {step}: {outcome:?}", index + 1).to_lowercase()
        }
        EventBody::Output { node, step, text, .. } => format!("{node}: {step}: {text}"),
        EventBody::Warning { node, message } => match node {
            Some(node) => format!("{node}: warning: {message}"),
            None => format!("warning: {message}"),
        },
        EventBody::Failed { node, step, message, .. } => {
            let place: Vec<String> = node.iter().map(ToString::to_string).chain(step.clone()).collect();
            format!("{}: {message}", place.join(", "))
        }
        EventBody::Health { condition, .. } => condition.to_string(),
        EventBody::RunFinished { exit, ready, total, duration_ms } => {
            format!("finished with {exit}: {ready} of {total} ready, {duration_ms} ms")
        }
    }
}
