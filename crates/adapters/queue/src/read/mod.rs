//! Reads tasks for display: rows of the database, and for unfinished tasks the live state of the queue.

pub(crate) mod items;

use std::fmt::Write as _;
use std::sync::Arc;

use muster_queue::Wait;
use muster_sql::{Connection, Row, params};
use muster_task::{
    Dependency, DependsOn, ItemCounts, Output, Progress, QueueName, RunDetails, RunId, RunView, TaskId, TaskSet,
    TaskSpec, TaskState, TaskView,
};
use muster_types::Timestamp;

use crate::error::Fault;
use crate::request::Live;
use crate::rows::{integer, natural, state};

/// Selects tasks; the newest come first.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    pub ids: Option<TaskSet>,
    pub state: Option<TaskState>,
    pub queue: Option<QueueName>,
    /// A part of the name.
    pub name: Option<String>,
    /// Only tasks older than this one: for the next page.
    pub before: Option<TaskId>,
    /// Only tasks that had not ended before this time.
    pub since: Option<Timestamp>,
    /// Only tasks that were submitted before this time.
    pub until: Option<Timestamp>,
}

/// Most ranges of numbers in one query.
const RANGES_MAX: usize = 500;
/// What `run` reads, before the number of the attempt and whether it is over.
const RUN_COLUMNS: &str =
    "item, attempt, outcome, ran_on, started_ms, duration_us, cpu_us, memory_bytes_max, stdout, stderr,
                           stdout_bytes, stderr_bytes, failed_items, details";

pub(crate) fn list(connection: &Connection, filter: &Filter, limit: usize) -> Result<Vec<TaskView>, Fault> {
    let position = if connection.is_shared() { "strpos" } else { "instr" };
    let mut sql = format!(
        "SELECT id, spec, accepted_ms, reason, state, ended_ms, total, succeeded, failed FROM task
         WHERE id < ?1 AND forget_ms IS DISTINCT FROM 0 AND (CAST(?2 AS text) IS NULL OR queue = ?2)
         AND (CAST(?3 AS text) IS NULL OR {position}(name, ?3) > 0)"
    );
    match filter.state {
        Some(state) if state.is_final() => write!(sql, " AND state = '{}'", state.as_str()).expect("a string takes it"),
        Some(_) => sql.push_str(" AND state IS NULL"),
        None => {}
    }
    if filter.state.is_some_and(|state| state.is_final() && state != TaskState::Succeeded) {
        // SQLite uses a partial index only if the query repeats its condition.
        sql.push_str(" AND state != 'succeeded'");
    }
    if let Some(since) = filter.since {
        write!(sql, " AND (state IS NULL OR ended_ms >= {})", since.as_millisecond()).expect("a string takes it");
    }
    if let Some(until) = filter.until {
        write!(sql, " AND accepted_ms < {}", until.as_millisecond()).expect("a string takes it");
    }
    if let Some(ids) = &filter.ids {
        let between = |range: &std::ops::RangeInclusive<u64>| {
            format!("id BETWEEN {} AND {}", integer(*range.start()), integer(*range.end()))
        };
        let ranges: Vec<String> = ids.ranges().iter().rev().take(RANGES_MAX).map(between).collect();
        write!(sql, " AND ({})", ranges.join(" OR ")).expect("a string takes it");
    }
    sql.push_str(" ORDER BY id DESC LIMIT ?4");
    let before = filter.before.map_or(i64::MAX, |before| integer(before.0));
    let queue = filter.queue.as_ref().map(QueueName::as_str);
    let rows = connection.query_once(&sql, params![before, queue, filter.name, limit as u64])?;
    let mut views = rows.iter().map(view).collect::<Result<Vec<_>, _>>()?;
    for view in &mut views {
        add_run(connection, view)?;
    }
    Ok(views)
}

/// The progress of tasks that have ended.
pub(crate) fn progress(connection: &Connection, ids: &TaskSet) -> Result<Progress, Fault> {
    let sql = "SELECT count(*), count(*) FILTER (WHERE state != 'succeeded'), CAST(sum(total) AS bigint),
               CAST(sum(succeeded) AS bigint), CAST(sum(failed) AS bigint) FROM task
               WHERE id BETWEEN ?1 AND ?2 AND state IS NOT NULL AND forget_ms IS DISTINCT FROM 0";
    let mut progress = Progress::default();
    for range in ids.ranges() {
        let row = connection.one(sql, params![range.start(), range.end()])?;
        let sum = |column: usize| row.get::<Option<i64>>(column).map(|sum| natural(sum.unwrap_or(0)));
        let sums = [sum(0)?, sum(1)?, sum(2)?, sum(3)?, sum(4)?];
        progress.tasks += sums[0];
        progress.over += sums[0];
        progress.unsuccessful += sums[1];
        progress.items.total += sums[2];
        progress.items.succeeded += sums[3];
        progress.items.failed += sums[4];
    }
    Ok(progress)
}

fn view(row: &Row) -> Result<TaskView, Fault> {
    let mut spec: TaskSpec = serde_json::from_str(row.text(1)?)?;
    for file in &mut spec.files {
        file.content = None;
    }
    let counts = ItemCounts {
        total: natural(row.get(6)?),
        running: 0,
        succeeded: natural(row.get(7)?),
        failed: natural(row.get(8)?),
    };
    let is_array = counts.total > 1 || spec.items.is_some();
    Ok(TaskView {
        id: TaskId(natural(row.get(0)?)),
        state: row.get::<Option<String>>(4)?.map_or(Ok(TaskState::Waiting), |text| state(&text))?,
        spec: Arc::new(spec),
        submitted_at: timestamp(row.get(2)?),
        started_at: None,
        ended_at: row.get::<Option<i64>>(5)?.map(timestamp),
        outcome: None,
        error: None,
        notes: Vec::new(),
        attempts: 0,
        worker: None,
        items: is_array.then_some(counts),
        reason: row.get(3)?,
        lacks_worker: false,
    })
}

/// Adds the run that represents the task: its only run, or for an array the first that failed.
fn add_run(connection: &Connection, view: &mut TaskView) -> Result<(), Fault> {
    let failed = view.items.map(|items| items.failed);
    let condition = if failed.is_some_and(|failed| failed > 0) { "result = 2" } else { "item = 0" };
    let sql = format!(
        "SELECT attempt - returned, outcome, started_ms, ran_on, details FROM item WHERE task = ?1 AND {condition}
         ORDER BY item LIMIT 1"
    );
    let Some(row) = connection.first(&sql, params![view.id.0])? else { return Ok(()) };
    let details = details(&row, 4)?;
    view.notes = details.notes;
    view.attempts = row.get(0)?;
    view.started_at = row.get::<Option<i64>>(2)?.map(timestamp);
    if failed.is_some_and(|failed| failed > 0) {
        // The array started with its first item, not with the one that failed.
        let first = runs(connection, view.id, 0, 1)?.pop().map(|run| run.started_at);
        view.started_at = first.filter(|first| *first != Timestamp::UNIX_EPOCH).or(view.started_at);
    }
    if failed != Some(0) {
        view.outcome = row.get::<Option<String>>(1)?.map(|outcome| serde_json::from_str(&outcome)).transpose()?;
        view.worker = row.get(3)?;
        view.error = details.error;
    }
    Ok(())
}

/// Adds what only the live queue knows.
pub(crate) fn add_live(view: &mut TaskView, live: Live) {
    let Some(progress) = live.progress.filter(|_| !view.state.is_final()) else { return };
    if progress.counts.running > 0 {
        view.state = TaskState::Running;
    }
    view.items = view.items.map(|_| progress.counts);
    view.worker = live.worker;
    if !progress.is_ending {
        let is_without_worker =
            matches!(live.wait, Some(Wait::NoWorker | Wait::Left { .. } | Wait::NoSuchWorker { .. }));
        view.lacks_worker = is_without_worker && view.state == TaskState::Waiting;
        view.reason = live.wait.map(|wait| match &wait {
            // The queue only counts the dependencies; the specification names them.
            Wait::Others { .. } => {
                let name = |dependency: &Dependency| match &dependency.on {
                    DependsOn::Task(id) => format!("task {id}"),
                    DependsOn::Group(name) => format!("group {name}"),
                };
                let names: Vec<String> = view.spec.after.iter().map(name).collect();
                let rest = if names.len() == 1 { "which has not ended" } else { "not all of which have ended" };
                format!("it depends on {}, {rest}", names.join(", "))
            }
            wait => wait.to_string(),
        });
    }
}

/// Like `runs`, but only of items that have failed.
pub(crate) fn failed_runs(
    connection: &Connection,
    task: TaskId,
    from: u64,
    limit: usize,
) -> Result<Vec<RunView>, Fault> {
    let sql = "SELECT item FROM item WHERE task = ?1 AND item >= ?2 AND result = 2 ORDER BY item LIMIT ?3";
    let mut failed = Vec::new();
    for row in connection.query(sql, params![task.0, from, limit as u64])? {
        failed.extend(runs(connection, task, natural(row.get(0)?), 1)?);
    }
    Ok(failed)
}

/// Runs of a task, starting with item `from`.
pub(crate) fn runs(connection: &Connection, task: TaskId, from: u64, limit: usize) -> Result<Vec<RunView>, Fault> {
    let sql = format!(
        "SELECT {RUN_COLUMNS}, attempt - returned, result IS NOT NULL FROM item WHERE task = ?1 AND item >= ?2 AND attempt > 0
         ORDER BY item LIMIT ?3"
    );
    connection.query(&sql, params![task.0, from, limit as u64])?.iter().map(|row| run(task, row)).collect()
}

/// The attempts of an item before its last run, starting with the attempt `from`.
pub(crate) fn earlier_runs(connection: &Connection, task: TaskId, item: u64, from: u32) -> Result<Vec<RunView>, Fault> {
    let sql = format!(
        "SELECT {RUN_COLUMNS}, number, number > 0 FROM earlier_run WHERE task = ?1 AND item = ?2 AND number >= ?3
         ORDER BY number LIMIT 20"
    );
    connection.query(&sql, params![task.0, integer(item), from])?.iter().map(|row| run(task, row)).collect()
}

pub(crate) fn details(row: &Row, column: usize) -> Result<RunDetails, Fault> {
    let text: Option<String> = row.get(column)?;
    Ok(text.map(|text| serde_json::from_str(&text)).transpose()?.unwrap_or_default())
}

fn run(task: TaskId, row: &Row) -> Result<RunView, Fault> {
    let number = |column: usize| row.get::<Option<i64>>(column).map(|number| natural(number.unwrap_or(0)));
    let output = |column: usize| row.get::<Option<Vec<u8>>>(column).map(|bytes| Output(bytes.unwrap_or_default()));
    let (mut stdout, mut stderr) = (output(8)?, output(9)?);
    let (stdout_bytes, stderr_bytes) = (number(10)?.max(stdout.0.len() as u64), number(11)?.max(stderr.0.len() as u64));
    let (stdout_truncated, stderr_truncated) = (cut(&mut stdout, stdout_bytes), cut(&mut stderr, stderr_bytes));
    let outcome: Option<String> = row.get(2)?;
    let failed_items: Option<String> = row.get(12)?;
    Ok(RunView {
        run: RunId { task, item: number(0)?, attempt: row.get(1)? },
        outcome: outcome.map(|outcome| serde_json::from_str(&outcome)).transpose()?,
        attempt: row.get(14)?,
        details: details(row, 13)?,
        is_over: row.get(15)?,
        worker: row.get::<Option<String>>(3)?.unwrap_or_default(),
        started_at: timestamp(row.get::<Option<i64>>(4)?.unwrap_or(0)),
        duration_us: number(5)?,
        cpu_us: number(6)?,
        memory_bytes_max: number(7)?,
        stdout,
        stderr,
        stdout_bytes,
        stderr_bytes,
        stdout_truncated,
        stderr_truncated,
        failed_items: failed_items.map(|items| serde_json::from_str(&items)).transpose()?.unwrap_or_default(),
    })
}

/// Whether the output was longer than this; if so, it is cut at the end of a character.
fn cut(output: &mut Output, total: u64) -> bool {
    let is_cut = total > output.0.len() as u64;
    if is_cut {
        output.0.truncate(output.0.len() - output.bytes_of_cut_letter());
    }
    is_cut
}

pub(crate) fn timestamp(ms: i64) -> Timestamp {
    Timestamp::from_millisecond(ms).unwrap_or(Timestamp::UNIX_EPOCH)
}
