//! Adds the task queue to the controller.

use std::time::Duration;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::state::{audit, relocation};
use muster_queue_sql::{Settings, TaskQueue};
use muster_server::Controller;

/// A lease lasts longer on the controller's side by this fraction, because clocks run at different speeds.
const MARGIN_PART: u32 = 12;

pub(super) fn add(controller: &mut Controller, context: &Context, lease: Duration) -> Result<TaskQueue, Failure> {
    let (folder, is_shared) = (context.paths.tasks(), context.shared()?.is_some());
    if !is_shared {
        relocation::require_finished(&context.paths)?;
    }
    let milliseconds = |time: Duration| u64::try_from(time.as_millis()).expect("a day at most");
    let settings = Settings {
        lease_ms: milliseconds(lease),
        lease_margin_ms: milliseconds(lease / MARGIN_PART),
        ..Settings::default()
    };
    let queue = TaskQueue::open_at(context.queue_place()?, settings).map_err(|error| {
        let of_file = format!("check the disk; to start with an empty queue, move {} away", folder.display());
        let hint = if is_shared { "check the database".to_owned() } else { of_file };
        Failure::of(error, hint, ExitStatus::FAILED)
    })?;
    muster_server::tasks::add(controller, &queue, audit::task_log(context));
    Ok(queue)
}
