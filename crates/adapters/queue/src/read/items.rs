//! Reads the table of an array's items: their values, joined with the rows of those that have started.

use std::collections::BTreeMap;

use muster_sql::{Connection, Row, params};
use muster_task::{ItemPage, ItemView, Outcome, Output, TaskId, TaskState};

use crate::error::Fault;
use crate::read::{details, timestamp};
use crate::rows::{FAILED, SUCCEEDED, Text, natural, state};

/// Selects a page of items.
#[derive(Debug, Clone, Copy)]
pub struct ItemFilter {
    /// The index of the first item.
    pub from: u64,
    pub limit: usize,
    pub is_failed_only: bool,
}

/// The output is read only for a failure without details, whose last line is not stored.
const COLUMNS: &str = "item, attempt - returned, outcome, ran_on, started_ms, duration_us, memory_bytes_max, result,
                       worker IS NOT NULL, details,
                       CASE WHEN result = 2 AND details IS NULL AND stderr_bytes = 0 THEN stderr END";

pub(crate) fn page(connection: &Connection, task: TaskId, filter: ItemFilter) -> Result<ItemPage, Fault> {
    let spec = Text::read(connection, task)?.parse()?;
    let ended: Option<String> = connection.one("SELECT state FROM task WHERE id = ?1", params![task.0])?.get(0)?;
    let without_result = match ended.as_deref().map(state).transpose()? {
        None => TaskState::Waiting,
        Some(TaskState::Expired) => TaskState::Expired,
        Some(_) => TaskState::Cancelled,
    };

    // One more than the limit shows where the next page begins.
    let condition = if filter.is_failed_only { "AND result = 2" } else { "" };
    let sql = format!("SELECT {COLUMNS} FROM item WHERE task = ?1 AND item >= ?2 {condition} ORDER BY item LIMIT ?3");
    let from = filter.from.min(spec.count());
    let mut rows = BTreeMap::new();
    for row in connection.query(&sql, params![task.0, from, filter.limit as u64 + 1])? {
        rows.insert(natural(row.get(0)?), row);
    }
    let indexes: Vec<u64> = if filter.is_failed_only {
        rows.keys().copied().collect()
    } else {
        (from..spec.count()).take(filter.limit + 1).collect()
    };

    let mut page = ItemPage { items: Vec::new(), next: indexes.get(filter.limit).copied() };
    for index in indexes.into_iter().take(filter.limit) {
        let mut item = ItemView {
            index,
            number: spec.items.as_ref().map_or(1, |items| items.number(index)),
            value: spec.items.as_ref().and_then(|items| items.value(index)),
            state: without_result,
            attempts: 0,
            outcome: None,
            worker: None,
            started_at: None,
            duration_us: None,
            memory_bytes_max: None,
            error: None,
            folder: None,
        };
        rows.get(&index).map_or(Ok(()), |row| add_run(&mut item, row))?;
        page.items.push(item);
    }
    Ok(page)
}

fn add_run(item: &mut ItemView, row: &Row) -> Result<(), Fault> {
    item.attempts = row.get(1)?;
    item.state = match row.get::<Option<i64>>(7)? {
        Some(SUCCEEDED) => TaskState::Succeeded,
        Some(FAILED) => TaskState::Failed,
        Some(_) => TaskState::Cancelled,
        None if row.get::<bool>(8)? => TaskState::Running,
        None => item.state,
    };
    if item.attempts == 0 {
        return Ok(());
    }
    item.worker = row.get(3)?;
    item.started_at = row.get::<Option<i64>>(4)?.map(timestamp);
    let Some(outcome) = row.get::<Option<String>>(2)? else { return Ok(()) };
    item.outcome = Some(serde_json::from_str(&outcome)?);
    item.duration_us = row.get::<Option<i64>>(5)?.map(natural);
    item.memory_bytes_max = row.get::<Option<i64>>(6)?.map(natural);
    let details = details(row, 9)?;
    // The message of a run that has not started is in its outcome.
    let stderr = row.get::<Option<Vec<u8>>>(10)?.filter(|_| !matches!(item.outcome, Some(Outcome::NotStarted { .. })));
    item.error = details.error.or_else(|| Output::last_line(&stderr?));
    item.folder = details.folder;
    Ok(())
}
