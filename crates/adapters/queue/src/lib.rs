//! The task queue in an `SQLite` file: connects `core/queue` with a disk and clocks.
//!
//! One thread owns the core and the file. Requests that arrive at the same time share a transaction; their responses are
//! sent after it has been committed.

mod bulk;
mod driver;
mod error;
mod load;
mod long_poll;
mod metrics;
mod outputs;
mod queue;
mod read;
mod request;
mod request_handlers;
mod reserve;
mod rows;
mod schedules;
mod spec_cache;
mod traits;
mod upkeep;

pub use metrics::QueueMetrics;
pub use muster_queue::{Forecast, Load, Now, Scaler, Settings, WorkerCounts};
pub use queue::TaskQueue;
pub use read::Filter;
pub use request::{Refused, Submission};
pub use schedules::{ScheduleEntry, stored_schedules};

use muster_sqlite::FileKind;

/// The database in the folder of the queue.
pub(crate) const DATABASE: &str = "tasks.db";

/// `MuTq`.
pub(crate) const FILE: FileKind = FileKind {
    application_id: 0x4d75_5471,
    migrations: &[include_str!("../schema/1.sql"), include_str!("../schema/2.sql"), include_str!("../schema/3.sql")],
};

#[cfg(test)]
mod tests;
