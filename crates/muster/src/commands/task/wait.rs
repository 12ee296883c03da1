//! `muster task wait`: waits until tasks have finished.

use std::time::Instant;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use muster_app::document::{VERSION, Version};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::duration;
use muster_console::context::CommandContext;
use muster_console::output::printer::one_line;
use muster_remote::tasks::output::Selection;
use muster_remote::tasks::state::{sentence, with_error};
use muster_remote::tasks::wait::until_finished;
use muster_remote::tasks::{Client, Target, parse_selector, resolve};
use muster_task::{ForecastView, ItemView, Progress, TaskId, TaskPage, TaskView};
use schemars::JsonSchema;
use serde::Serialize;

use super::logs::{logs_of, show_result};

/// How many failed items are named.
const FAILURES_MAX: usize = 20;

/// Wait until tasks have finished
///
/// Ends with the first items that failed. Exits with 0 if all succeeded, 3 if some did, 1 if none did.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster task wait last\n  muster task wait 1-100,105")]
pub(super) struct Args {
    /// The tasks
    #[arg(value_name = "TASKS", value_parser = parse_selector)]
    ids: String,
}

/// The results of the tasks, all of which have finished.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct WaitResult {
    version: Version,
    progress: Progress,
    /// The first twenty items that failed. A task that is no array has one item.
    failed: Vec<FailedItem>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct FailedItem {
    task: TaskId,
    #[serde(flatten)]
    item: ItemView,
}

pub(super) async fn run(args: Args, client: &Client, context: &CommandContext) -> Result<ExitStatus, Failure> {
    until_over(&args.ids, false, client, context).await
}

/// `with_result`: for a single task, prints its output; unless it is an array, also exits with its exit code.
pub(super) async fn until_over(
    ids: &str,
    with_result: bool,
    client: &Client,
    context: &CommandContext,
) -> Result<ExitStatus, Failure> {
    let start = Instant::now();
    let ids = resolve(ids, client).await?.to_string();
    let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
    // The template is constant and valid; if it were not, the default style would apply.
    if let Ok(style) = ProgressStyle::with_template("{bar:30} {pos} of {len}{msg}") {
        bar.set_style(style);
    }
    let show = |progress: &Progress, forecast: Option<&ForecastView>| {
        let Some(forecast) = forecast else {
            bar.set_length(progress.items.total);
            bar.set_position(progress.items.succeeded + progress.items.failed);
            return;
        };
        let left =
            forecast.seconds.map_or_else(String::new, |seconds| format!(", whole queue finished in {seconds:.0} s"));
        bar.set_message(format!(", {} running, {} failed{left}", progress.items.running, progress.items.failed));
    };
    let progress = until_finished(&ids, show, client, context).await?;
    bar.finish_and_clear();
    if with_result && progress.tasks == 1 && progress.items.total == 1 {
        return show_result(&Target { task: ids, item: None }, client, context).await;
    }
    let took = duration(start.elapsed().as_millis());
    let Progress { tasks, unsuccessful, items, .. } = progress;
    let state = if tasks == 1 { "" } else { "&state=failed" };
    let page: TaskPage = client.get(&format!("/api/v1/tasks?ids={ids}&limit={FAILURES_MAX}{state}")).await?;
    let single = page.tasks.first().filter(|_| tasks == 1);
    let failed = failed_items(&page.tasks, client).await?;
    if context.printer.is_text() {
        if let Some(array) = single.filter(|_| with_result) {
            logs_of(array, Selection::default(), client, context).await?;
        }
        let rest = match (items.failed, unsuccessful) {
            (0, 0) => String::new(),
            (failed, _) if tasks == 1 && failed > 0 => format!(", {failed} failed"),
            _ => format!(", {unsuccessful} of the tasks unsuccessful: see `muster task ls {ids}`"),
        };
        context.printer.note(&format!("finished after {took}: tasks {tasks}, items {}{rest}", items.total));
        if let Some(task) = single {
            print_remarks(task, context);
        }
        print_failures(&failed, items.failed, context);
    } else {
        context.printer.json(&WaitResult { version: VERSION, progress, failed })?;
    }
    Ok(match unsuccessful {
        0 => ExitStatus::DONE,
        all if all == tasks => ExitStatus::FAILED,
        _ => ExitStatus::PARTLY,
    })
}

/// `tasks` has the newest first.
async fn failed_items(tasks: &[TaskView], client: &Client) -> Result<Vec<FailedItem>, Failure> {
    let has_failed = |task: &&TaskView| match task.items {
        Some(items) => items.failed > 0,
        None => task.outcome.as_ref().is_some_and(|outcome| outcome.failure().is_some()),
    };
    let mut failed = Vec::new();
    for task in tasks.iter().rev().filter(has_failed) {
        if failed.len() < FAILURES_MAX {
            let page = client.items(task.id, &format!("failed=true&limit={}", FAILURES_MAX - failed.len())).await?;
            failed.extend(page.items.into_iter().map(|item| FailedItem { task: task.id, item }));
        }
    }
    Ok(failed)
}

/// Says why a task has ended early, and how it differed from what was asked for.
fn print_remarks(task: &TaskView, context: &CommandContext) {
    if task.reason.is_some() {
        context.printer.note(&sentence(task));
    }
    for note in &task.notes {
        context.printer.note(&format!("Task {}: {}", task.id, one_line(note)));
    }
}

fn print_failures(failed: &[FailedItem], total: u64, context: &CommandContext) {
    for FailedItem { task, item } in failed {
        let name =
            item.value.as_ref().map_or_else(|| task.to_string(), |value| format!("{task}.{} ({value})", item.number));
        let worker = item.worker.as_deref().unwrap_or_default();
        let outcome =
            item.outcome.as_ref().map(|outcome| with_error(outcome, item.error.as_deref())).unwrap_or_default();
        context.printer.note(&one_line(&format!("{name} on {worker} {outcome}")));
    }
    if let Some(FailedItem { task, item }) = failed.last().filter(|_| total > failed.len() as u64) {
        let command =
            if item.value.is_some() { format!("items {task} --failed") } else { "ls --state failed".to_owned() };
        context.printer.hint(&format!("{} more have failed; see `muster task {command}`", total - failed.len() as u64));
    }
}
