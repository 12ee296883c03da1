//! Adds the task queue to the controller.

use std::time::Duration;

use muster_cluster::audit;
use muster_cluster::context::Context;
use muster_console::error::Failure;
use muster_console::exit::ExitStatus;
use muster_console::values::parse_duration;
use muster_queue_sqlite::{Settings, TaskQueue};
use muster_server::Controller;

/// A lease lasts longer on the controller's side by this fraction, because clocks run at different speeds.
const MARGIN_PART: u32 = 12;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct TaskOptions {
    /// A worker that cannot reach the controller for this time stops its tasks, and other workers run them. Must be longer
    /// than a restart of the controller
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_lease)]
    task_lease: Duration,
}

fn parse_lease(text: &str) -> Result<Duration, String> {
    let lease = parse_duration(text)?;
    let fits = (Duration::from_secs(1)..=Duration::from_hours(24)).contains(&lease);
    if fits { Ok(lease) } else { Err("use a duration from 1s to 24h".to_owned()) }
}

pub(super) fn add(controller: &mut Controller, context: &Context, options: &TaskOptions) -> Result<TaskQueue, Failure> {
    let folder = context.paths.tasks();
    let milliseconds = |time: Duration| u64::try_from(time.as_millis()).expect("a day at most");
    let settings = Settings {
        lease_ms: milliseconds(options.task_lease),
        lease_margin_ms: milliseconds(options.task_lease / MARGIN_PART),
        ..Settings::default()
    };
    let queue = TaskQueue::open(&folder, settings).map_err(|error| {
        let hint = format!("check the disk; to start with an empty queue, move {} away", folder.display());
        Failure::Error { error: error.into(), hint, status: ExitStatus::FAILED }
    })?;
    muster_server::tasks::add(controller, &queue, audit::task_log(context));
    Ok(queue)
}
