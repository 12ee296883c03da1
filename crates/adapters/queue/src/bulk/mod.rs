//! Cancels, reruns and deletes many tasks, a few thousand per transaction, so that other requests need not wait for all.

pub(crate) mod rerun;

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use muster_queue::Now;
use muster_queue_port::QueueError;
use muster_sql::params;
use muster_task::{TaskId, TaskSet};

use crate::bulk::rerun::Rerun;
use crate::driver::Driver;
use crate::error::Fault;
use crate::request::Answer;
use crate::rows::{integer, natural};

/// Tasks per transaction, which takes some milliseconds.
const PIECE: usize = 5000;

/// A range of task numbers.
type Range = RangeInclusive<u64>;

pub(crate) enum BulkAction {
    Cancel {
        reason: String,
    },
    Rerun(Box<Rerun>),
    /// Deletes tasks that have ended; others are deleted as soon as they end.
    Forget,
}

/// The result of an action.
pub(crate) struct Changed {
    pub(crate) ids: TaskSet,
    /// Why a rerun has left out other tasks.
    pub(crate) refused: Vec<String>,
}

pub(crate) struct PendingChange {
    order: BulkAction,
    /// Not processed yet.
    rest: VecDeque<Range>,
    /// Tasks that were affected.
    done: TaskSet,
    answer: Answer<Changed>,
}

impl PendingChange {
    pub(crate) fn new(order: BulkAction, ids: &TaskSet, answer: Answer<Changed>) -> Self {
        let rest = match order {
            // Any later task may have been cancelled because of these.
            BulkAction::Rerun(_) => ids.iter().next().map(|first| first.0..=u64::MAX).into_iter().collect(),
            BulkAction::Cancel { .. } | BulkAction::Forget => ids.ranges().iter().cloned().collect(),
        };
        Self { order, rest, done: TaskSet::default(), answer }
    }

    pub(crate) fn refuse(self, error: QueueError) {
        // The caller may have gone.
        drop(self.answer.send(Err(error)));
    }
}

/// The result of processing part of a range.
struct Piece {
    tasks: usize,
    /// The last number that was processed, if there may be more.
    until: Option<u64>,
}

impl Driver {
    /// Processes the next part of the pending orders, and answers completed ones.
    pub(crate) fn continue_changes(&mut self, now: Now) -> Result<(), Fault> {
        let mut left = PIECE;
        while left > 0
            && let Some(mut ordered) = self.orders.pop_front()
        {
            let result = self.carry_out(now, &mut ordered, &mut left);
            if result.is_ok() && !ordered.rest.is_empty() {
                self.orders.push_front(ordered);
                return Ok(());
            }
            // If the disk failed, report that.
            let refused = if let BulkAction::Rerun(rerun) = ordered.order { rerun.refused } else { Vec::new() };
            self.reply(ordered.answer, Ok(Changed { ids: ordered.done, refused }));
            result?;
        }
        Ok(())
    }

    fn carry_out(&mut self, now: Now, ordered: &mut PendingChange, left: &mut usize) -> Result<(), Fault> {
        let mut done = Vec::new();
        while *left > 0
            && let Some(range) = ordered.rest.pop_front()
        {
            let piece = match &mut ordered.order {
                BulkAction::Cancel { reason } => self.cancel(&range, reason, &mut done, *left),
                BulkAction::Rerun(rerun) => {
                    // Tasks that have ended in this transaction count too.
                    self.write_changes(now)?;
                    let candidates = rerun.candidates(&self.connection, *range.start(), *left)?;
                    let mut last = None;
                    for candidate in &candidates {
                        let id = TaskId(natural(candidate.get(0)?));
                        done.extend(self.rerun_task(now, rerun, candidate)?.then_some(id));
                        last = Some(id.0);
                    }
                    Piece { tasks: candidates.len(), until: last.filter(|_| candidates.len() == *left) }
                }
                BulkAction::Forget => self.forget(&range, *left)?,
            };
            // A set may have many ranges without any tasks.
            *left = left.saturating_sub(piece.tasks.max(1));
            if let Some(last) = piece.until.filter(|last| last < range.end()) {
                ordered.rest.push_front(last + 1..=*range.end());
            }
        }
        ordered.done.extend(done);
        Ok(())
    }

    fn cancel(&mut self, range: &Range, reason: &str, done: &mut Vec<TaskId>, limit: usize) -> Piece {
        let mut start = *range.start();
        for tasks in 0..limit {
            let Some(id) = self.queue.open_within(&(start..=*range.end())) else { return Piece { tasks, until: None } };
            self.queue.cancel(id, reason);
            done.push(id);
            start = id.0 + 1;
        }
        Piece { tasks: limit, until: Some(start - 1) }
    }

    fn forget(&mut self, range: &Range, limit: usize) -> Result<Piece, Fault> {
        let (start, end) = (integer(*range.start()), integer(*range.end()));
        let sql = "SELECT id FROM task WHERE id BETWEEN ?1 AND ?2 ORDER BY id LIMIT 1 OFFSET ?3";
        let last = self.connection.first(sql, params![start, end, limit as u64])?;
        let last: Option<i64> = last.map(|row| row.get(0)).transpose()?;
        // Tasks that have not ended are deleted as soon as they end.
        let sql = "UPDATE task SET keep_ms = 0, forget_ms = CASE WHEN state IS NOT NULL THEN 0 END
                   WHERE id BETWEEN ?1 AND ?2";
        let tasks = self.connection.change(sql, params![start, last.unwrap_or(end)])?;
        // Few of them have been removed from disk when this is answered.
        self.upkeep_at_ms = 0;
        Ok(Piece { tasks, until: last.map(natural) })
    }
}
