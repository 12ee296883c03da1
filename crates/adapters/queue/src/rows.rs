//! Stores the changes that the queue's core reports, in the current transaction.

use muster_queue::{Accepted, Change};
use muster_sql::{Connection, params};
use muster_task::{Attach, Ended, Items, Output, RunId, TaskId, TaskSet, TaskSpec, TaskState, WorkerId};

use crate::error::Fault;
use crate::facts::set_fact;

/// How long results are kept by default.
pub(crate) const KEEP_MS: u64 = 7 * 24 * 60 * 60 * 1000;

pub(crate) const SUCCEEDED: i64 = 1;
pub(crate) const FAILED: i64 = 2;
const NEITHER: i64 = 3;

/// The reason of an array whose shared input has changed. A rerun recognises stored tasks by it, so it must not change.
pub(crate) const INPUT_CHANGED: &str = "an input of all its items has changed";

/// The client's idempotency key, with a digest of the request.
#[derive(Debug, Clone)]
pub(crate) struct Key {
    pub(crate) text: String,
    pub(crate) digest: Vec<u8>,
}

/// A task in the form in which it is stored.
#[derive(Debug, Clone, Default)]
pub(crate) struct Text {
    pub(crate) spec: String,
    /// The values of an array, stored separately: there may be a million, which would slow down lists of tasks.
    pub(crate) values: Option<String>,
}

impl Text {
    pub(crate) fn of(spec: &TaskSpec) -> Result<Self, serde_json::Error> {
        let Some(Items::Values(values)) = &spec.items else {
            return Ok(Self { spec: serde_json::to_string(spec)?, values: None });
        };
        let values = Some(serde_json::to_string(values)?);
        let rest = TaskSpec { items: None, ..spec.clone() };
        Ok(Self { spec: serde_json::to_string(&rest)?, values })
    }

    pub(crate) fn parse(&self) -> Result<TaskSpec, serde_json::Error> {
        let mut spec: TaskSpec = serde_json::from_str(&self.spec)?;
        if let Some(values) = &self.values {
            spec.items = Some(Items::Values(serde_json::from_str(values)?));
        }
        Ok(spec)
    }

    pub(crate) fn read(connection: &Connection, id: TaskId) -> Result<Self, Fault> {
        let row = connection.one("SELECT spec, item_values FROM task WHERE id = ?1", params![id.0])?;
        Ok(Self { spec: row.get(0)?, values: row.get(1)? })
    }
}

pub(crate) fn insert_task(
    connection: &Connection,
    accepted: &Accepted,
    spec: &TaskSpec,
    text: &Text,
) -> Result<(), Fault> {
    let sql = "INSERT INTO task (id, spec, item_values, total, queue, name, grp, accepted_ms, keep_ms)
         VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9)";
    let keep_ms = integer(spec.keep_ms.unwrap_or(KEEP_MS));
    let queue = spec.queue.as_str();
    connection.write_row(
        sql,
        (accepted.id.0, 0),
        params![
            integer(accepted.id.0),
            text.spec,
            text.values,
            integer(spec.count()),
            queue,
            spec.name,
            spec.group,
            accepted.accepted_ms,
            keep_ms
        ],
    )?;
    Ok(())
}

/// `ran_on`: the worker's name, for `Begun`.
pub(crate) fn apply(connection: &Connection, now_ms: i64, ran_on: &str, change: &Change) -> Result<(), Fault> {
    match change {
        Change::Begun { run, worker, failures } => {
            if run.attempt > 1 {
                keep_earlier_run(connection, *run)?;
            }
            let sql = "INSERT INTO item (task, item, attempt, failures, worker, ran_on, started_ms) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)
                 ON CONFLICT (task, item) DO UPDATE SET
                 attempt = excluded.attempt, failures = excluded.failures, worker = excluded.worker,
                 ran_on = excluded.ran_on, started_ms = excluded.started_ms, due_ms = NULL, result = NULL,
                 outcome = NULL, stdout = NULL, stderr = NULL, stdout_bytes = NULL, stderr_bytes = NULL, details = NULL";
            let key @ (task, item) = (run.task.0, run.item);
            connection.write_row(
                sql,
                key,
                params![task, item, run.attempt, failures, integer(worker.0), ran_on, now_ms],
            )?;
        }
        Change::Again { ended, failures, due_ms } => end_run(connection, ended, None, Some((*failures, *due_ms)))?,
        Change::Ended { ended } => {
            let result = match (ended.outcome.is_success(), ended.outcome.failure()) {
                (true, _) => SUCCEEDED,
                (false, Some(_)) => FAILED,
                (false, None) => NEITHER,
            };
            end_run(connection, ended, Some(result), None)?;
        }
        Change::Ending { task, state, reason } => {
            let sql = "UPDATE task SET ending = ?2, reason = ?3 WHERE id = ?1";
            connection.write_row(sql, (task.0, 0), params![task.0, state.as_str(), reason])?;
        }
        Change::Over { task, state, reason, succeeded, failed } => {
            // An overflow would fail the transaction on a server.
            let sql = "UPDATE task SET state = ?2, reason = ?3, succeeded = ?4, failed = ?5, ended_ms = ?6,
                 forget_ms = CASE WHEN keep_ms < 1000000000000000000 THEN ?6 + keep_ms ELSE keep_ms END WHERE id = ?1";
            connection.write_row(
                sql,
                (task.0, 0),
                params![task.0, state.as_str(), reason, succeeded, failed, now_ms],
            )?;
        }
        Change::WorkerGone { worker } => {
            connection.execute("DELETE FROM worker WHERE id = ?1", params![worker.0])?;
        }
    }
    Ok(())
}

/// A run that never started has the number of the attempt before it, which is there already.
fn keep_earlier_run(connection: &Connection, next: RunId) -> Result<(), Fault> {
    let sql = "INSERT INTO earlier_run (task, item, number, attempt, ran_on, outcome, started_ms, duration_us, cpu_us,
               memory_bytes_max, stdout, stderr, stdout_bytes, stderr_bytes, failed_items, details)
               SELECT task, item, attempt - returned, attempt, ran_on, outcome, started_ms, duration_us, cpu_us,
               memory_bytes_max, stdout, stderr, stdout_bytes, stderr_bytes, failed_items, details FROM item
               WHERE task = ?1 AND item = ?2 AND attempt > returned AND outcome IS NOT NULL ON CONFLICT DO NOTHING";
    Ok(connection.execute(sql, params![next.task.0, next.item])?)
}

fn end_run(
    connection: &Connection,
    ended: &Ended,
    result: Option<i64>,
    again: Option<(u32, i64)>,
) -> Result<(), Fault> {
    let sql =
        "UPDATE item SET worker = NULL, result = ?3, due_ms = ?4, failures = coalesce(?5, failures), outcome = ?6,
         started_ms = ?7, duration_us = ?8, cpu_us = ?9, memory_bytes_max = ?10, stdout = ?11, stderr = ?12,
         stdout_bytes = ?13, stderr_bytes = ?14, failed_items = ?15, details = ?16,
         returned = returned + ?17 WHERE task = ?1 AND item = ?2";
    let bytes = |output: &Output| (!output.is_empty()).then(|| output.0.clone());
    let failed_items =
        (!ended.failed_items.is_empty()).then(|| serde_json::to_string(&ended.failed_items)).transpose()?;
    let details = (!ended.details.is_empty()).then(|| serde_json::to_string(&ended.details)).transpose()?;
    connection.write_row(
        sql,
        (ended.run.task.0, ended.run.item),
        params![
            integer(ended.run.task.0),
            integer(ended.run.item),
            result,
            again.map(|(_, due_ms)| due_ms),
            again.map(|(failures, _)| failures),
            serde_json::to_string(&ended.outcome)?,
            ended.started_at.as_millisecond(),
            integer(ended.duration_us),
            integer(ended.cpu_us),
            integer(ended.memory_bytes_max),
            bytes(&ended.stdout),
            bytes(&ended.stderr),
            integer(ended.stdout_bytes),
            integer(ended.stderr_bytes),
            failed_items,
            details,
            i64::from(!ended.has_started()),
        ],
    )?;
    Ok(())
}

pub(crate) fn insert_worker(
    connection: &Connection,
    id: WorkerId,
    attach: &Attach,
    silence_max_ms: u64,
) -> Result<(), Fault> {
    let sql = "INSERT INTO worker (id, attach, patience_ms) VALUES (?1, ?2, ?3)";
    connection.execute(sql, params![id.0, serde_json::to_string(attach)?, silence_max_ms])?;
    set_fact(connection, "last_worker", integer(id.0))
}

pub(crate) fn remember_request(connection: &Connection, key: &Key, tasks: &TaskSet, now_ms: i64) -> Result<(), Fault> {
    let sql = "INSERT INTO request (key, digest, tasks, forget_ms) VALUES (?1, ?2, ?3, ?4)";
    connection.execute(sql, params![key.text, key.digest, tasks.to_string(), now_ms + integer(KEEP_MS)])?;
    Ok(())
}

/// The tasks of an earlier request with this key, and whether the request was the same.
pub(crate) fn find_request(connection: &Connection, key: &Key) -> Result<Option<(TaskSet, bool)>, Fault> {
    let sql = "SELECT tasks, digest FROM request WHERE key = ?1";
    let Some(row) = connection.first(sql, params![key.text])? else { return Ok(None) };
    let is_same = row.get::<Option<Vec<u8>>>(1)?.is_none_or(|digest| digest == key.digest);
    // A request without tasks has left an empty text, which is no list of numbers.
    Ok(Some((row.text(0)?.parse().unwrap_or_default(), is_same)))
}

/// Removes a limited amount of expired data. Returns true if there is more.
pub(crate) fn forget(connection: &Connection, now_ms: i64) -> Result<(Vec<TaskId>, bool), Fault> {
    const TASKS: usize = 2000;
    const ITEMS: usize = 5000;
    connection.execute("DELETE FROM request WHERE forget_ms <= ?1", params![now_ms])?;
    let sql = "SELECT id, total FROM task WHERE forget_ms <= ?1 ORDER BY forget_ms LIMIT ?2";
    let tasks = connection.query(sql, params![now_ms, TASKS as u64])?;
    let mut forgotten = Vec::new();
    let mut left = ITEMS;
    for task in &tasks {
        let (id, total): (i64, i64) = (task.get(0)?, task.get(1)?);
        if total <= 1 {
            // The number of rows is not worth waiting for a server.
            connection.execute("DELETE FROM item WHERE task = ?1", params![id])?;
        } else {
            let sql = "DELETE FROM item WHERE task = ?1 AND item IN (SELECT item FROM item WHERE task = ?1 LIMIT ?2)";
            left -= connection.change(sql, params![id, left as u64])?;
            if left == 0 {
                return Ok((forgotten, true));
            }
        }
        connection.execute("DELETE FROM earlier_run WHERE task = ?1", params![id])?;
        connection.execute("DELETE FROM shared_file WHERE task = ?1", params![id])?;
        connection.execute("DELETE FROM task WHERE id = ?1", params![id])?;
        forgotten.push(TaskId(natural(id)));
    }
    Ok((forgotten, tasks.len() == TASKS))
}

pub(crate) fn state(text: &str) -> Result<TaskState, Fault> {
    Ok(match text {
        "succeeded" => TaskState::Succeeded,
        "failed" => TaskState::Failed,
        "cancelled" => TaskState::Cancelled,
        "expired" => TaskState::Expired,
        other => return Err(Fault::State(other.to_owned())),
    })
}

/// Ids, counts and durations stay far below the limit of the type.
pub(crate) fn integer(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

pub(crate) fn natural(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}
