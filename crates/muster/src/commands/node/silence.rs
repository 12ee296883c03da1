//! `muster node silence`: accepts a known fault of machines, with a reason.

use std::time::Duration;

use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::select::select;
use muster_console::context::CommandContext;
use muster_console::output::printer::one_line;
use muster_console::output::table::table;
use muster_console::values::parse_duration;
use muster_operations::nodes::silence::{self, SilenceList, SilenceRequest};

/// Silence a known fault of machines, or list the silences
///
/// A silenced condition is shown as inactive, with its reason, and changes no exit code. It is reported again if a warning
/// becomes a failure.
#[derive(Debug, clap::Args)]
#[command(
    group(clap::ArgGroup::new("change").args(["reason", "remove"]).requires("condition")),
    after_help = "Examples:\n  muster node silence store-1 disk/dev/md0 --reason 'the new disk is ordered' --for 7d\n  \
                  muster node silence store-1 disk/dev/md0 --remove\n  muster node silence '*'"
)]
pub(super) struct Args {
    /// Nodes: web-1, web-[1-3,7], @group, '*', separated by commas; CLUSTER:NODES for another cluster
    nodes: String,
    /// As `status` names it, such as disk/scratch, host/backup.service or host/clock; default: list the silences
    #[arg(requires = "change")]
    condition: Option<String>,
    /// Why it needs no attention
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// End the silence after this time; default: when it is removed
    #[arg(long = "for", value_name = "TIME", value_parser = parse_duration, requires = "reason", conflicts_with = "remove")]
    duration: Option<Duration>,
    /// End the silence now
    #[arg(long)]
    remove: bool,
}

pub(super) const DOCUMENTS: &[DocumentType] = &[DocumentType::of::<SilenceList>("node-silence")];

pub(super) async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let (opened, nodes) = select(&args.nodes, context).await?;
    match (&args.condition, &args.reason) {
        (Some(condition), Some(reason)) => {
            let request = SilenceRequest { nodes: &nodes, condition, reason, duration: args.duration };
            Box::pin(silence::add(request, &opened, context)).await?;
        }
        (Some(condition), None) if args.remove => silence::remove(&opened, &nodes, condition).await?,
        _ => {}
    }

    let list = silence::list(&opened, &nodes)?;
    let printer = &context.printer;
    if !printer.is_text() {
        printer.json(&list)?;
    } else if list.silences.is_empty() {
        printer.note("Nothing is silenced on these nodes.");
    } else {
        let rows = list.silences.iter().map(|silence| {
            let until = silence.until.map(|end| end.strftime("%Y-%m-%d %H:%M UTC").to_string());
            [
                silence.node.to_string(),
                one_line(&silence.condition),
                silence.state.as_str().to_owned(),
                until.unwrap_or_else(|| "removed".to_owned()),
                one_line(&silence.reason),
            ]
        });
        printer.line(&table(printer, &["NODE", "SILENCED", "UP TO", "UNTIL", "REASON"], rows));
    }
    Ok(ExitStatus::DONE)
}
