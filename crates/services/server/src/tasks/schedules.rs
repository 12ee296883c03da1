//! Manages schedules, which submit tasks at regular times.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::{Extension, Json};
use muster_queue_sql::{ScheduleEntry, TaskQueue};
use muster_task::{ScheduleRequest, ScheduleView};
use muster_types::Timestamp;

use crate::request_audit::Ordered;
use crate::tasks::redact::visible_to;
use crate::{Caller, Problem};

pub(super) async fn list(
    State(queue): State<TaskQueue>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<Vec<ScheduleView>>, Problem> {
    let visible = visible_to(&caller);
    let entries = queue.schedules().await?.into_iter();
    let shown = |mut entry: ScheduleEntry| {
        entry.schedule.task = visible.spec(&entry.schedule.task);
        view(entry)
    };
    Ok(Json(entries.map(shown).collect()))
}

/// Adds a schedule, or replaces the one with the same name.
pub(super) async fn put(
    State(queue): State<TaskQueue>,
    Path(name): Path<String>,
    Json(request): Json<ScheduleRequest>,
) -> Result<impl IntoResponse, Problem> {
    let order = Ordered {
        action: format!("task schedule add {name}"),
        arguments: format!("{} {}", request.cron, request.task.words()),
    };
    let entry = ScheduleEntry::new(name, request);
    Ok((Extension(order), Json(view(queue.put_schedule(entry).await?))))
}

/// Returns the removed schedule.
pub(super) async fn remove(
    State(queue): State<TaskQueue>,
    Path(name): Path<String>,
) -> Result<impl IntoResponse, Problem> {
    let order = Ordered::new(format!("task schedule rm {name}"));
    let removed = queue.remove_schedule(name.clone()).await?;
    removed.map(|entry| (Extension(order), Json(view(entry)))).ok_or_else(|| {
        let message = format!("there is no schedule {name}");
        Problem::new(StatusCode::NOT_FOUND, "schedule_not_found", message, "`muster task schedule ls` lists them")
    })
}

fn view(entry: ScheduleEntry) -> ScheduleView {
    ScheduleView {
        name: entry.name,
        schedule: entry.schedule,
        next_at: entry.next_ms.and_then(|ms| Timestamp::from_millisecond(ms).ok()),
        last_task: entry.last_task,
        cluster: entry.cluster,
    }
}
