//! Notices that a shared database has lost commits of the queue, and skips the numbers that they may have used.

use muster_sql::{Connection, promotions_between};
use muster_store::Durability;

use crate::error::Fault;
use crate::facts::{fact, set_fact};

/// The timeline on which the queue was last known to be complete. A loss changes it, until all earlier runs have ended.
const TIMELINE: &str = "timeline";
/// Counts the transactions that have changed something.
const SERIAL: &str = "serial";
/// More tasks than a queue accepts in hours.
const SKIPPED: i64 = 100_000_000;

/// What this process has committed.
#[derive(Default)]
pub(crate) struct Continuity {
    serial: i64,
    server_start: String,
}

/// For the next controller that opens the queue. A running one notices losses itself.
pub fn note_lost_commits(connection: &Connection) -> Result<(), muster_queue_port::QueueError> {
    Ok(connection.transaction(Durability::PowerFailure, || mark(connection))?)
}

fn mark(connection: &Connection) -> Result<(), Fault> {
    let recorded: String = fact(connection, TIMELINE)?.unwrap_or_default();
    set_fact(connection, TIMELINE, format!("{recorded:.8} with a loss"))
}

/// Called when a controller opens the queue. Returns whether commits may be lost.
pub(crate) fn skip_if_uncertain(connection: &Connection) -> Result<bool, Fault> {
    let (recorded, timeline) = (fact::<String>(connection, TIMELINE)?, connection.timeline()?);
    let Some(recorded) = recorded.filter(|recorded| connection.is_shared() && *recorded != timeline) else {
        return Ok(false);
    };
    for name in ["last_task", "last_worker"] {
        skip(connection, name, promotions_between(&recorded, &timeline))?;
    }
    Ok(true)
}

fn skip(connection: &Connection, name: &str, times: u32) -> Result<(), Fault> {
    set_fact(connection, name, fact::<i64>(connection, name)?.unwrap_or(0) + SKIPPED * i64::from(times))
}

impl Continuity {
    /// Called first in a transaction. Reads only if that `is_due`, or if another server answers.
    pub(crate) fn check(&mut self, connection: &Connection, is_due: bool, is_uncertain: bool) -> Result<(), Fault> {
        let server_start = connection.server_start()?;
        if !connection.is_shared() || !is_due && server_start == self.server_start {
            return Ok(());
        }
        let serial = fact(connection, SERIAL)?.unwrap_or(0);
        if serial < self.serial {
            return Err(Fault::LostCommits);
        }
        *self = Self { serial, server_start };

        let timeline = connection.timeline()?;
        if !is_uncertain && fact::<String>(connection, TIMELINE)?.as_ref() != Some(&timeline) {
            set_fact(connection, TIMELINE, timeline)?;
        }
        Ok(())
    }

    pub(crate) fn commit(&mut self, connection: &Connection, has_changed: bool) -> Result<(), Fault> {
        let serial = self.serial + i64::from(has_changed && connection.is_shared());
        if serial > self.serial {
            set_fact(connection, SERIAL, serial)?;
        }
        connection.commit()?;
        self.serial = serial;
        Ok(())
    }

    pub(crate) fn has_lost(&self, connection: &Connection) -> Result<bool, Fault> {
        Ok(connection.is_shared() && fact::<i64>(connection, SERIAL)?.unwrap_or(0) < self.serial)
    }

    /// Continues after the last numbers that this process has given out.
    pub(crate) fn resume(&self, connection: &Connection, last_task: i64, last_worker: i64) -> Result<(), Fault> {
        set_fact(connection, "last_task", last_task)?;
        set_fact(connection, "last_worker", last_worker)?;
        set_fact(connection, SERIAL, self.serial)?;
        mark(connection)
    }
}
