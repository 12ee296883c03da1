//! `muster task cancel` and `rerun`: cancel tasks, or run them again.

use std::num::NonZeroU32;
use std::time::Duration;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_console::values::parse_duration;
use muster_remote::tasks::{Client, Target, change, parse_item, parse_selector, resolve};
use muster_task::{RerunRequest, RerunResult};
use muster_types::ByteSize;

use super::ChangedTasks;
use super::submit::{milli, ms};

const CHOSEN_ITEMS_MAX: usize = 1_000_000;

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
/// For an array, runs the items that failed or never started. Later tasks that were cancelled because of these wait for them
/// again. Task numbers stay the same.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  muster task rerun 1-100
  muster task rerun 5 --memory 8G --timeout 2h
  muster task rerun 5 --items 3,17-20
  muster task rerun --copy 5")]
pub(super) struct RerunArgs {
    /// The tasks, or an item of an array
    #[arg(value_name = "TASKS", value_parser = parse_tasks_or_item)]
    target: Target,
    /// Only these items of an array, even if they succeeded: 3,17-20
    #[arg(long, value_name = "NUMBERS", value_parser = parse_numbers)]
    items: Option<Numbers>,
    /// Also run what has succeeded
    #[arg(long, conflicts_with_all = ["items", "copy"])]
    all: bool,
    /// Submit a copy of one task instead, even if it succeeded; without its dependencies, delay and deadline
    #[arg(long)]
    copy: bool,
    /// Other CPUs for one run
    #[arg(long)]
    cpus: Option<f64>,
    /// Other memory for one run: 512M, 2G
    #[arg(long, value_name = "SIZE")]
    memory: Option<ByteSize>,
    /// Another maximum duration of one run: 90s, 2h
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,
    /// Another number of failed items after which an array stops
    #[arg(long, value_name = "NUMBER")]
    max_failures: Option<NonZeroU32>,
}

#[derive(Debug, Clone)]
struct Numbers(Vec<i64>);

fn parse_tasks_or_item(text: &str) -> Result<Target, String> {
    if text.contains('.') { parse_item(text) } else { parse_selector(text).map(|task| Target { task, item: None }) }
}

fn parse_numbers(text: &str) -> Result<Numbers, String> {
    let mut numbers = Vec::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let range =
            first.trim().parse::<i64>().ok().zip(last.trim().parse().ok()).filter(|(first, last)| first <= last);
        let (first, last) = range.ok_or("use the numbers that `muster task items` shows, as in 3,17-20")?;
        numbers.extend((first..=last).take(CHOSEN_ITEMS_MAX + 1));
        if numbers.len() > CHOSEN_ITEMS_MAX {
            return Err(format!("at most {CHOSEN_ITEMS_MAX} items can be chosen"));
        }
    }
    Ok(Numbers(numbers))
}

pub(super) async fn cancel(args: CancelArgs, client: &Client, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let ids = change::cancel(&args.ids, args.reason, client).await?;
    print_changed(&ChangedTasks::new(&ids), "cancelled", "they have already finished, or do not exist", context)
}

pub(super) async fn rerun(args: RerunArgs, client: &Client, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let chosen: Vec<i64> =
        args.target.item.into_iter().chain(args.items.into_iter().flat_map(|items| items.0)).collect();
    let request = RerunRequest {
        ids: resolve(&args.target.task, client).await?,
        items: Some(chosen).filter(|chosen| !chosen.is_empty()),
        all: args.all,
        copy: args.copy,
        cpu_milli: args.cpus.map(milli).transpose()?,
        memory_bytes: args.memory.map(|memory| memory.0),
        timeout_ms: args.timeout.map(ms),
        max_failures: args.max_failures,
    };
    let RerunResult { ids, refused } = change::rerun(&request, client).await?;
    let what = if args.copy { "submitted" } else { "queued again" };
    let changed = ChangedTasks { refused, ..ChangedTasks::new(&ids) };
    print_changed(&changed, what, "they succeeded, have not finished, or do not exist", context)
}

fn print_changed(
    changed: &ChangedTasks<'_>,
    what: &str,
    else_why: &str,
    context: &CommandContext,
) -> Result<ExitStatus, Failure> {
    let ids = changed.ids;
    if !context.printer.is_text() {
        context.printer.json(changed)?;
    } else if ids.is_empty() {
        context.printer.note(&format!("No tasks {what}: {else_why}"));
    } else {
        context.printer.note(&format!("{} {what}: {ids}", ids.count()));
        for reason in &changed.refused {
            context.printer.note(reason);
        }
    }
    Ok(match (ids.is_empty(), changed.refused.is_empty()) {
        (true, _) => ExitStatus::FAILED,
        (false, true) => ExitStatus::DONE,
        (false, false) => ExitStatus::PARTLY,
    })
}
