//! `muster task wait`: waits until tasks have finished.

use std::time::Instant;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use muster_app::document::{VERSION, Version};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::duration;
use muster_console::context::CommandContext;
use muster_remote::tasks::wait::until_finished;
use muster_remote::tasks::{Client, Target, parse_selector, resolve};
use muster_task::{ForecastView, Progress};
use schemars::JsonSchema;
use serde::Serialize;

use super::logs::show_result;

/// Wait until tasks have finished
///
/// Exits with 0 if all succeeded, 3 if some did, 1 if none did.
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
}

pub(super) async fn run(args: Args, client: &Client, context: &CommandContext) -> Result<ExitStatus, Failure> {
    until_over(&args.ids, false, client, context).await
}

/// `with_result`: for a single task, prints its output and exits with its exit code.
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
    let Progress { tasks, unsuccessful, items, .. } = progress;
    if context.printer.is_text() {
        let took = duration(start.elapsed().as_millis());
        let failed = if unsuccessful > 0 {
            format!(", {unsuccessful} unsuccessful: see `muster task ls {ids}`")
        } else {
            String::new()
        };
        context.printer.note(&format!("finished after {took}: tasks {tasks}, items {}{failed}", items.total));
    } else {
        context.printer.json(&WaitResult { version: VERSION, progress })?;
    }
    Ok(match unsuccessful {
        0 => ExitStatus::DONE,
        all if all == tasks => ExitStatus::FAILED,
        _ => ExitStatus::PARTLY,
    })
}
