//! Says where a queue is stored, and copies it to another place.

use std::path::{Path, PathBuf};

use muster_queue_port::QueueError;
use muster_sql::{Connection, Lock, Schema, Server, Table};

use crate::error::Fault;

/// The database in the folder of the queue.
pub const QUEUE_FILE: &str = "tasks.db";

pub const QUEUE: Schema = Schema {
    lock: Lock::Queue,
    // `MuTq`.
    application_id: 0x4d75_5471,
    sqlite: &[
        include_str!("../schema/1.sql"),
        include_str!("../schema/2.sql"),
        include_str!("../schema/3.sql"),
        include_str!("../schema/4.sql"),
    ],
    postgres: &[include_str!("../schema/postgres-1.sql"), include_str!("../schema/postgres-2.sql")],
    is_migrated_on_request: false,
    tables: &[
        Table {
            name: "task",
            columns: "id, spec, item_values, total, queue, name, grp, accepted_ms, ending, reason, state, ended_ms, \
                      succeeded, failed, keep_ms, forget_ms, starts_round, is_followed",
        },
        Table {
            name: "item",
            columns: "task, item, attempt, failures, worker, due_ms, result, ran_on, outcome, started_ms, duration_us, \
                      cpu_us, memory_bytes_max, stdout, stderr, stdout_bytes, stderr_bytes, failed_items, returned, details",
        },
        Table {
            name: "earlier_run",
            columns: "task, item, number, attempt, ran_on, outcome, started_ms, duration_us, cpu_us, memory_bytes_max, \
                      stdout, stderr, stdout_bytes, stderr_bytes, failed_items, details",
        },
        Table { name: "shared_file", columns: "task, is_output, name, item, digest" },
        WORKER,
        FACT,
        REQUEST,
        SCHEDULE,
    ],
};

/// The queue on a server before its second migration, with the file that has the same tables. A backup reads it unchanged.
pub const UNMIGRATED_QUEUE: Schema = Schema {
    sqlite: QUEUE.sqlite.split_at(3).0,
    tables: &[
        Table {
            name: "task",
            columns: "id, spec, item_values, total, queue, name, grp, accepted_ms, ending, reason, state, ended_ms, \
                      succeeded, failed, keep_ms, forget_ms",
        },
        Table {
            name: "item",
            columns: "task, item, attempt, failures, worker, due_ms, result, ran_on, outcome, started_ms, duration_us, \
                      cpu_us, memory_bytes_max, stdout, stderr, stdout_bytes, stderr_bytes, failed_items",
        },
        WORKER,
        FACT,
        REQUEST,
        SCHEDULE,
    ],
    ..QUEUE
};

const WORKER: Table = Table { name: "worker", columns: "id, attach, patience_ms" };
const FACT: Table = Table { name: "fact", columns: "name, value" };
const REQUEST: Table = Table { name: "request", columns: "key, tasks, forget_ms, digest" };
const SCHEDULE: Table = Table {
    name: "schedule",
    columns: "name, cron, overlap, spec, next_ms, last_task, delay_ms, deadline_ms, cluster",
};

/// Output has a lock of its own, so that uploads do not wait for the queue. Its table is created with those of the queue.
pub(crate) const OUTPUT: Schema = Schema {
    lock: Lock::Output,
    application_id: 0,
    sqlite: &[],
    postgres: &[],
    is_migrated_on_request: false,
    tables: &[],
};

#[derive(Clone)]
pub enum Place {
    Folder(PathBuf),
    Server(Server),
}

impl Place {
    /// Creates the tables if necessary.
    pub(crate) fn connect(&self) -> Result<Connection, QueueError> {
        match self {
            Self::Folder(folder) => {
                Connection::open(&folder.join(QUEUE_FILE), &QUEUE).map_err(|error| QueueError::Disk(error.into()))
            }
            Self::Server(server) => Ok(server.connection(&QUEUE).map_err(Fault::from)?),
        }
    }
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Folder(folder) => write!(f, "{}", folder.join(QUEUE_FILE).display()),
            Self::Server(server) => f.write_str(&server.location()),
        }
    }
}

/// Whether the queue has tasks or schedules.
pub fn has_entries(connection: &Connection) -> Result<bool, muster_sql::Error> {
    connection.one("SELECT EXISTS (SELECT 1 FROM task) OR EXISTS (SELECT 1 FROM schedule)", &[])?.get(0)
}

/// Copies a whole queue, with its output, from its folder to a server or back. Both connections must be in a transaction.
pub fn move_queue(from: &Connection, to: &Connection, folder: &Path) -> Result<(), QueueError> {
    let copy = || -> Result<(), Fault> {
        QUEUE.copy(from, to)?;
        to.execute("DELETE FROM fact WHERE name = 'timeline'", &[])?;
        let outputs = folder.join(crate::outputs::FOLDER);
        if to.is_shared() {
            return crate::outputs::upload(&outputs, to);
        }
        // No commit was lost, so workers may continue with their runs.
        crate::facts::set_fact(to, "boot_id", muster_sys::process::boot_id()?)?;
        crate::outputs::download(from, &outputs)
    };
    Ok(copy()?)
}
