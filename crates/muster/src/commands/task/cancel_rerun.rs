//! `muster task cancel` and `rerun`: cancel tasks, or run them again.

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_remote::tasks::{Client, change, parse_selector};
use muster_task::TaskSet;

use super::ChangedTasks;

/// Cancel waiting or running tasks
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster task cancel 5 --reason 'wrong input'\n  muster task cancel 1-100")]
pub(super) struct CancelArgs {
    /// The tasks
    #[arg(value_name = "TASKS", value_parser = parse_selector)]
    ids: String,
    /// Reason, stored with the task
    #[arg(long, default_value = "")]
    reason: String,
}

/// Run unsuccessful tasks again
///
/// For an array, runs the items that failed or never started. Task numbers stay the same.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster task rerun 5\n  muster task rerun 1-100\n  muster task rerun --copy 5")]
pub(super) struct RerunArgs {
    /// The tasks
    #[arg(value_name = "TASKS", value_parser = parse_selector)]
    ids: String,
    /// Submit a copy of one task instead, even if it succeeded; without its dependencies, delay and deadline
    #[arg(long)]
    copy: bool,
}

pub(super) async fn cancel(args: CancelArgs, client: &Client, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let ids = change::cancel(&args.ids, args.reason, client).await?;
    print_changed(&ids, "cancelled", "they have already finished, or do not exist", context)
}

pub(super) async fn rerun(args: RerunArgs, client: &Client, context: &CommandContext) -> Result<ExitStatus, Failure> {
    if args.copy {
        let ids = change::submit_copy(&args.ids, client).await?;
        return print_changed(&ids, "submitted", "", context);
    }
    let ids = change::rerun(&args.ids, client).await?;
    print_changed(&ids, "queued again", "they succeeded, have not finished, or do not exist", context)
}

fn print_changed(ids: &TaskSet, what: &str, else_why: &str, context: &CommandContext) -> Result<ExitStatus, Failure> {
    if !context.printer.is_text() {
        context.printer.json(&ChangedTasks::new(ids))?;
    } else if ids.is_empty() {
        context.printer.note(&format!("No tasks {what}: {else_why}"));
    } else {
        context.printer.note(&format!("{} {what}: {ids}", ids.count()));
    }
    Ok(if ids.is_empty() { ExitStatus::FAILED } else { ExitStatus::DONE })
}
