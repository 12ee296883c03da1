//! Divides the tasks of a group into rounds, so that a failure does not cancel the followers of all later uses of its name.
//!
//! A task begins a new round if all earlier tasks of its group have ended, and a task outside the group has waited for them.

use muster_queue::PastState;
use muster_sql::{Connection, params};
use muster_task::{DependsOn, TaskId, TaskSpec};

use crate::error::Fault;

/// Whether another task has waited for the newest task of the group.
pub(crate) fn is_followed(connection: &Connection, name: &str) -> Result<bool, Fault> {
    let row =
        connection.first("SELECT is_followed = 1 FROM task WHERE grp = ?1 ORDER BY id DESC LIMIT 1", params![name])?;
    Ok(row.map(|row| row.get(0)).transpose()?.unwrap_or(false))
}

pub(crate) fn start_round(connection: &Connection, first: TaskId) -> Result<(), Fault> {
    Ok(connection.execute("UPDATE task SET starts_round = 1 WHERE id = ?1", params![first.0])?)
}

/// Marks the groups that a new task waits for.
pub(crate) fn follow(connection: &Connection, follower: &TaskSpec) -> Result<(), Fault> {
    for dependency in &follower.after {
        if let DependsOn::Group(name) = &dependency.on
            && follower.group.as_ref() != Some(name)
        {
            let sql = "UPDATE task SET is_followed = 1 WHERE id = (SELECT max(id) FROM task WHERE grp = ?1)";
            connection.execute(sql, params![name])?;
        }
    }
    Ok(())
}

/// The result of the last round before the task `follower`.
pub(crate) fn past_state(connection: &Connection, name: &str, follower: i64) -> Result<PastState, Fault> {
    let sql = "SELECT max(id), max(id) FILTER (WHERE starts_round = 1), max(id) FILTER (WHERE state != 'succeeded')
               FROM task WHERE grp = ?1 AND id < ?2";
    let row = connection.one(sql, params![name, follower])?;
    let id = |column| row.get::<Option<i64>>(column);
    let (newest, first_of_round, last_failure) = (id(0)?, id(1)?, id(2)?);
    Ok(match last_failure {
        _ if newest.is_none() => PastState::Unknown,
        Some(failure) if failure >= first_of_round.unwrap_or(0) => PastState::NotSucceeded,
        _ => PastState::Succeeded,
    })
}
