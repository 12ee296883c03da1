//! Restores the queue's core from the stored data.

use muster_queue::{Now, PastState, Queue, Settings, Stored, StoredItem, Where};
use muster_sql::{Connection, Row, params};
use muster_task::{Attach, DependsOn, Outcome, TaskId, TaskState, WorkerId};

use crate::error::Fault;
use crate::facts::{fact, set_fact};
use crate::groups;
use crate::rows::{self, Text, integer, natural};

/// How many tasks are read at once, so that a million tasks with their specifications are never in memory together.
const PAGE: i64 = 200;
/// What `restore_row` needs. Few tasks have values or items, so these are read separately.
const COLUMNS: &str = "id, accepted_ms, ending, reason, spec, item_values IS NOT NULL,
                       EXISTS (SELECT 1 FROM item WHERE item.task = task.id)";

/// What the controller has to know about its previous runs.
pub(crate) struct Start {
    /// A number above those of all responses that workers were given.
    pub(crate) answers: u64,
    /// Whether workers may have runs that were not stored before a power failure, or that a failover has lost.
    pub(crate) is_uncertain: bool,
}

impl Start {
    pub(crate) fn count(connection: &Connection, boot_id: &str) -> Result<Self, Fault> {
        let starts = fact::<u32>(connection, "starts")?.unwrap_or(0) + 1;
        set_fact(connection, "starts", starts)?;
        if fact::<Vec<u8>>(connection, "secret")?.is_none() {
            set_fact(connection, "secret", rand::random::<[u8; 32]>().to_vec())?;
        }
        let last_boot: Option<String> = fact(connection, "boot_id")?;
        if last_boot.is_none() {
            set_fact(connection, "boot_id", boot_id)?;
        }
        // A server makes every commit durable.
        let is_uncertain = !connection.is_shared() && last_boot.is_some_and(|last_boot| last_boot != boot_id);
        let is_uncertain = crate::continuity::skip_if_uncertain(connection)? || is_uncertain;
        Ok(Self { answers: u64::from(starts) << 32, is_uncertain })
    }

    /// Called once all earlier workers' leases have certainly expired: a start before that has to wait for them, too.
    pub(crate) fn remember_boot(
        &mut self,
        connection: &Connection,
        queue: &Queue,
        now: Now,
        boot_id: &str,
    ) -> Result<(), Fault> {
        if self.is_uncertain && !queue.is_quiet(now) {
            set_fact(connection, "boot_id", boot_id)?;
            self.is_uncertain = false;
        }
        Ok(())
    }
}

/// Writes nothing, so that it succeeds on a full disk.
pub(crate) fn load(connection: &Connection, now: Now, settings: Settings, start: &Start) -> Result<Queue, Fault> {
    let mut queue = Queue::new(settings);
    for row in connection.query("SELECT id, attach, patience_ms FROM worker ORDER BY id", &[])? {
        let attach: Attach = serde_json::from_str(row.text(1)?)?;
        queue.restore_worker(now, start.answers, WorkerId(natural(row.get(0)?)), attach, natural(row.get(2)?));
    }
    let number = |name| Ok::<_, Fault>(natural(fact(connection, name)?.unwrap_or(0)));
    queue.skip_to(TaskId(number("last_task")?), WorkerId(number("last_worker")?));
    // Leases are written without a flush. A new boot may follow a power failure, in which the latest ones were lost.
    if start.is_uncertain {
        queue.mark_workers_unconfirmed(now);
    }
    let mut last = 0;
    while let Some(id) = load_page(connection, now, &mut queue, last)? {
        last = id;
    }
    Ok(queue)
}

/// Returns the last id; `None` after the last page.
fn load_page(connection: &Connection, now: Now, queue: &mut Queue, after: i64) -> Result<Option<i64>, Fault> {
    let sql = format!("SELECT {COLUMNS} FROM task WHERE state IS NULL AND id > ?1 ORDER BY id LIMIT ?2");
    let rows = connection.query(&sql, params![after, PAGE])?;
    for row in &rows {
        restore_row(connection, now, queue, row)?;
    }
    Ok(rows.last().map(|row| row.get(0)).transpose()?)
}

/// Passes a task to the core that is to run again.
pub(crate) fn restore(connection: &Connection, now: Now, queue: &mut Queue, id: TaskId) -> Result<(), Fault> {
    let row = connection.one(&format!("SELECT {COLUMNS} FROM task WHERE id = ?1"), params![id.0])?;
    restore_row(connection, now, queue, &row)
}

fn restore_row(connection: &Connection, now: Now, queue: &mut Queue, row: &Row) -> Result<(), Fault> {
    let (id, has_values, has_items) = (TaskId(natural(row.get(0)?)), row.get::<bool>(5)?, row.get::<bool>(6)?);
    let text = if has_values { Text::read(connection, id)? } else { Text { spec: row.get(4)?, values: None } };
    let (spec, reason) = (text.parse()?, row.get::<Option<String>>(3)?);
    let ending = row.get::<Option<String>>(2)?.map(|ending| rows::state(&ending)).transpose()?;
    let ending: Option<(TaskState, String)> = ending.map(|state| (state, reason.unwrap_or_default()));
    let mut stored = Stored { ending, ..Stored::new(id, &spec, row.get(1)?) };
    if has_items {
        let sql = "SELECT max(item), count(*) FILTER (WHERE result = 1), count(*) FILTER (WHERE result = 2) FROM item
                   WHERE task = ?1";
        let counts = connection.one(sql, params![id.0])?;
        stored.next = natural(counts.get(0)?) + 1;
        (stored.succeeded, stored.failed) = (natural(counts.get(1)?), natural(counts.get(2)?));
        let sql = "SELECT item, attempt, failures, worker, due_ms, returned, ran_on, outcome FROM item
                   WHERE task = ?1 AND result IS NULL ORDER BY item";
        for row in connection.query(sql, params![id.0])? {
            stored.items.push(stored_item(&row)?);
            let outcome =
                row.get::<Option<String>>(7)?.map(|text| serde_json::from_str::<Outcome>(&text)).transpose()?;
            if outcome.is_some_and(|outcome| outcome.may_be_due_to_worker()) {
                stored.failed_on.extend(row.get::<Option<String>>(6)?);
            }
        }
    }
    if stored.succeeded > 0 {
        for row in connection.query("SELECT DISTINCT ran_on FROM item WHERE task = ?1 AND result = 1", params![id.0])? {
            stored.succeeded_on.extend(row.get::<Option<String>>(0)?);
        }
    }
    let mut failure = None;
    queue.restore(now, &stored, &mut |on| past(connection, on, integer(id.0), &mut failure));
    failure.map_or(Ok(()), Err)
}

fn stored_item(row: &Row) -> Result<StoredItem, Fault> {
    let at = match row.get::<Option<i64>>(3)? {
        Some(worker) => Where::Worker(WorkerId(natural(worker))),
        None => Where::Due { wall_ms: row.get::<Option<i64>>(4)?.unwrap_or(0) },
    };
    Ok(StoredItem {
        item: natural(row.get(0)?),
        attempt: row.get(1)?,
        failures: row.get(2)?,
        returned: row.get(5)?,
        at,
    })
}

/// The result of tasks that have ended, for the task with the number `follower`. The core expects no error here, so it is stored
/// in `failure`.
pub(crate) fn past(connection: &Connection, on: &DependsOn, follower: i64, failure: &mut Option<Fault>) -> PastState {
    let state = match on {
        DependsOn::Task(id) => past_state(connection, *id),
        DependsOn::Group(name) => groups::past_state(connection, name, follower),
    };
    state.unwrap_or_else(|fault| {
        failure.get_or_insert(fault);
        PastState::Unknown
    })
}

fn past_state(connection: &Connection, id: TaskId) -> Result<PastState, Fault> {
    let row = connection.first("SELECT state IS NULL OR state = 'succeeded' FROM task WHERE id = ?1", params![id.0])?;
    let found: Option<bool> = row.map_or(Ok(None), |row| row.get(0))?;
    Ok(match found {
        None => PastState::Unknown,
        Some(true) => PastState::Succeeded,
        Some(false) => PastState::NotSucceeded,
    })
}
