//! Queues tasks again that have ended, and with them the later tasks that were cancelled because of them.

use std::collections::BTreeSet;

use muster_queue::{Now, is_due_to_dependency};
use muster_sql::{Connection, Row, params};
use muster_task::{DependsOn, Items, RerunRequest, TaskId, TaskSpec};

use crate::driver::Driver;
use crate::error::Fault;
use crate::load::{past, restore};
use crate::rows::{INPUT_CHANGED, integer, natural};

const REFUSALS_MAX: usize = 100;
/// A rerun of chosen items needs a row for each item that has never started.
const UNSTARTED_MAX: u64 = 100_000;

#[derive(Debug, thiserror::Error)]
pub(crate) enum RerunError {
    #[error("a copy, or a choice of items, takes exactly one task")]
    SeveralTasks,
    #[error("task {0} is not an array")]
    NoArray(TaskId),
    #[error("the list of items is empty")]
    NoItems,
    #[error("task {task} has no item {number}")]
    NoItem { task: TaskId, number: i64 },
}

/// A rerun that is under way. It visits the tasks in the order of their numbers, so each comes after its dependencies.
pub(crate) struct Rerun {
    request: RerunRequest,
    /// The indexes of the chosen items.
    chosen: Option<BTreeSet<u64>>,
    queued: BTreeSet<TaskId>,
    /// The groups of the queued tasks.
    groups: BTreeSet<String>,
    pub(crate) refused: Vec<String>,
}

impl Rerun {
    pub(crate) fn new(request: RerunRequest, chosen: Option<BTreeSet<u64>>) -> Self {
        Self { request, chosen, queued: BTreeSet::new(), groups: BTreeSet::new(), refused: Vec::new() }
    }

    fn includes_successes(&self) -> bool {
        self.request.all || self.chosen.is_some()
    }

    fn has_queued(&self, on: &DependsOn) -> bool {
        match on {
            DependsOn::Task(id) => self.queued.contains(id),
            DependsOn::Group(name) => self.groups.contains(name),
        }
    }

    fn refuse(&mut self, id: TaskId, reason: &dyn std::fmt::Display) {
        if self.refused.len() < REFUSALS_MAX {
            self.refused.push(format!("task {id} cannot run again: {reason}"));
        }
    }

    /// The next tasks that have ended, from this number on.
    pub(crate) fn candidates(&self, connection: &Connection, from: u64, limit: usize) -> Result<Vec<Row>, Fault> {
        let last =
            self.request.ids.ranges().last().filter(|_| self.includes_successes()).map_or(0, |range| *range.end());
        let sql = "SELECT id, reason, state = 'succeeded' FROM task WHERE id >= ?1 AND state IS NOT NULL
                   AND (state != 'succeeded' OR id <= ?2) AND forget_ms IS DISTINCT FROM 0 ORDER BY id LIMIT ?3";
        Ok(connection.query(sql, params![from, last, limit as u64])?)
    }
}

/// The indexes of the items with these numbers.
pub(crate) fn indexes(task: TaskId, spec: &TaskSpec, numbers: &[i64]) -> Result<BTreeSet<u64>, RerunError> {
    let items = spec.items.as_ref().ok_or(RerunError::NoArray(task))?;
    if numbers.is_empty() {
        return Err(RerunError::NoItems);
    }
    numbers.iter().map(|number| items.index_of(*number).ok_or(RerunError::NoItem { task, number: *number })).collect()
}

/// The task that a copy submits.
pub(crate) fn copy(original: TaskSpec, request: &RerunRequest, chosen: Option<BTreeSet<u64>>) -> TaskSpec {
    let mut copy = TaskSpec { after: Vec::new(), not_before: None, deadline: None, ..original };
    request.apply_to(&mut copy);
    if let Some((items, chosen)) = copy.items.as_ref().zip(chosen) {
        let values = chosen.iter().filter_map(|index| items.value(*index)).collect();
        copy.item_indexes = chosen.iter().map(|index| copy.original_index(*index)).collect();
        copy.items = Some(Items::Values(values));
    }
    copy
}

impl Driver {
    /// Takes a row of `Rerun::candidates`. Returns whether its task was queued.
    pub(crate) fn rerun_task(&mut self, now: Now, rerun: &mut Rerun, candidate: &Row) -> Result<bool, Fault> {
        let id = TaskId(natural(candidate.get(0)?));
        let is_requested = rerun.request.ids.contains(id);
        let reason = candidate.get::<Option<String>>(1)?.unwrap_or_default();
        let was_follower = is_due_to_dependency(&reason);
        if !is_requested && (!was_follower || candidate.get::<bool>(2)?) {
            return Ok(false);
        }

        // The values of a list were checked when it was submitted, and stay where they are.
        let sql = "SELECT spec, total, (SELECT max(item) FROM item WHERE task = ?1) FROM task WHERE id = ?1";
        let row = self.connection.one(sql, params![id.0])?;
        // Its deadline would end it again immediately.
        let mut spec = TaskSpec { deadline: None, ..serde_json::from_str(row.text(0)?)? };
        let unstarted = row.get::<Option<i64>>(2)?.map_or(0, |last| natural(last) + 1)..natural(row.get(1)?);
        if is_requested {
            rerun.request.apply_to(&mut spec);
        } else if !spec.after.iter().any(|dependency| rerun.has_queued(&dependency.on)) {
            return Ok(false);
        }

        let mut fault = None;
        let mut past = |on: &DependsOn| past(&self.connection, on, integer(id.0), &mut fault);
        let admitted = self.queue.readmit(&spec, unstarted.start > 0, &mut past);
        fault.map_or(Ok(()), Err)?;
        if let Err(refusal) = admitted {
            // A later task that also waits for another failure is revived together with that one.
            if is_requested || !matches!(refusal, muster_queue::Refusal::AfterFailure(_)) {
                rerun.refuse(id, &refusal);
            }
            return Ok(false);
        }

        match rerun.chosen.as_ref().filter(|_| is_requested) {
            Some(_) if unstarted.end - unstarted.start > UNSTARTED_MAX => {
                rerun.refuse(
                    id,
                    &format!("over {UNSTARTED_MAX} of its items never started; run the chosen ones as a copy"),
                );
                return Ok(false);
            }
            Some(chosen) => reopen_chosen(&self.connection, id, chosen, unstarted)?,
            None => reopen_items(&self.connection, id, is_requested && rerun.request.all)?,
        }
        // Only a user who was told about a changed input accepts its new version by a rerun.
        if reason == INPUT_CHANGED {
            self.connection.execute("DELETE FROM shared_file WHERE task = ?1 AND is_output = 0", params![id.0])?;
        }
        reopen_task(&self.connection, id, &spec)?;
        self.specs.drop(id);
        restore(&self.connection, now, &mut self.queue, id)?;
        self.write_changes(now)?;
        rerun.queued.insert(id);
        rerun.groups.extend(spec.group);
        Ok(true)
    }
}

fn reopen_task(connection: &Connection, id: TaskId, spec: &TaskSpec) -> Result<(), Fault> {
    let sql = "UPDATE task SET state = NULL, ending = NULL, reason = NULL, ended_ms = NULL, forget_ms = NULL, spec = ?2
               WHERE id = ?1";
    Ok(connection.execute(sql, params![id.0, serde_json::to_string(spec)?])?)
}

const REOPEN: &str = "UPDATE item SET result = NULL, worker = NULL, due_ms = 0, failures = 0 WHERE task = ?1";

fn reopen_items(connection: &Connection, id: TaskId, includes_successes: bool) -> Result<(), Fault> {
    if !includes_successes {
        return Ok(connection.execute(&format!("{REOPEN} AND result IS DISTINCT FROM 1"), params![id.0])?);
    }
    connection.execute("DELETE FROM shared_file WHERE task = ?1", params![id.0])?;
    Ok(connection.execute(REOPEN, params![id.0])?)
}

/// The other items without a result count as cancelled, so that they do not start.
fn reopen_chosen(
    connection: &Connection,
    id: TaskId,
    chosen: &BTreeSet<u64>,
    unstarted: std::ops::Range<u64>,
) -> Result<(), Fault> {
    for item in unstarted {
        let sql = "INSERT INTO item (task, item, attempt, failures) VALUES (?1, ?2, 0, 0)";
        connection.write_row(sql, (id.0, item), params![id.0, item])?;
    }
    connection.execute("UPDATE item SET result = 3 WHERE task = ?1 AND result IS NULL", params![id.0])?;
    let sql = format!("{REOPEN} AND item = ?2");
    chosen.iter().try_for_each(|item| Ok(connection.execute(&sql, params![id.0, item])?))
}
