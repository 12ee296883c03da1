//! `muster task logs` and `result`: print the output of tasks.

use muster_app::document::VERSION;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_console::output::printer::one_line;
use muster_remote::tasks::output::Selection;
use muster_remote::tasks::{Client, Target, output, parse_item};
use muster_task::{LogEvent, Outcome, Output, Stream, TaskState, TaskView};

use super::show::{TaskDetails, item_of};

/// Print the output of a task; with -f, until it ends
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster task logs -f last\n  muster task logs 5.17 --attempt 1")]
pub(super) struct LogsArgs {
    /// The task, or an item of an array
    #[arg(value_name = "TASK", value_parser = parse_item)]
    task: Target,
    /// Keep printing new output
    #[arg(short, long)]
    follow: bool,
    /// The output of this attempt instead of the last
    #[arg(long, value_name = "NUMBER", conflicts_with = "follow", value_parser = clap::value_parser!(u32).range(1..))]
    attempt: Option<u32>,
}

/// Print the output of a task, and exit with its exit code
///
/// For an array, prints the items one after the other.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster task result last > out.txt\n  muster task result 5.17 --json")]
pub(super) struct ResultArgs {
    /// The task, or an item of an array
    #[arg(value_name = "TASK", value_parser = parse_item)]
    task: Target,
}

pub(super) async fn logs(args: LogsArgs, client: &Client, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let (task, item) = args.task.find(client).await?;
    if args.attempt.is_some() && item.is_none() && task.items.is_some() {
        return Err(Failure::usage("each item has its own attempts", format!("name one item, as in {}.1", task.id)));
    }
    logs_of(&task, Selection { item, attempt: args.attempt, follow: args.follow }, client, context).await?;
    Ok(ExitStatus::DONE)
}

pub(super) async fn logs_of(
    task: &TaskView,
    selection: Selection,
    client: &Client,
    context: &CommandContext,
) -> Result<(), Failure> {
    let printer = &context.printer;
    let print = |run, stream, data: Output| {
        if !printer.is_text() {
            printer.json_line(&LogEvent::Output { run, stream, data })?;
        } else if stream == Stream::Stderr {
            printer.raw_error(&data.0);
        } else {
            printer.raw(&data.0);
        }
        Ok(printer.is_read())
    };
    output::read(task, selection, print, client, context).await
}

pub(super) async fn result(args: ResultArgs, client: &Client, context: &CommandContext) -> Result<ExitStatus, Failure> {
    show_result(&args.task, client, context).await
}

/// Also used by `submit --wait`.
pub(super) async fn show_result(
    target: &Target,
    client: &Client,
    context: &CommandContext,
) -> Result<ExitStatus, Failure> {
    let (task, item) = target.find(client).await?;
    let run = match item.or(task.items.is_none().then_some(0)) {
        Some(item) => client.run(&task, item).await?,
        None => None,
    };
    let is_over = run.as_ref().map_or(task.state.is_final(), |run| run.is_over);
    if !is_over {
        let message = format!("task {} has not finished", target.task);
        return Err(Failure::new(
            message,
            format!("`muster task wait {0}`, or `muster task explain {0}`", target.task),
            ExitStatus::FAILED,
        ));
    }
    if context.printer.is_text() {
        logs_of(&task, Selection { item, ..Selection::default() }, client, context).await?;
        for note in run.as_ref().map_or(&task.notes, |run| &run.details.notes) {
            context.printer.note(&format!("Task {}: {}", target.task, one_line(note)));
        }
        if let Some(reason) = task.reason.as_ref().filter(|_| run.is_none()) {
            context.printer.note(&format!("Task {} was {}: {reason}", task.id, task.state.as_str()));
        }
    } else {
        let item = item_of(&task, item, client).await?;
        context.printer.json(&TaskDetails { version: VERSION, task: &task, item: item.as_ref(), run: run.as_ref() })?;
    }
    let outcome = run.and_then(|run| run.outcome);
    if let Some(outcome) = outcome.as_ref().filter(|outcome| !matches!(outcome, Outcome::Exited { .. })) {
        context.printer.note(&format!("Task {} {outcome}", target.task));
    }
    Ok(match outcome {
        Some(Outcome::Exited { code }) => ExitStatus(u8::try_from(code).unwrap_or(u8::MAX)),
        // The same exit code as in shells.
        Some(Outcome::Signalled { signal }) => ExitStatus(u8::try_from(128 + signal).unwrap_or(u8::MAX)),
        None if task.state == TaskState::Succeeded => ExitStatus::DONE,
        _ => ExitStatus::FAILED,
    })
}
