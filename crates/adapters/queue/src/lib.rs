//! The task queue in an `SQLite` file or in `PostgreSQL`: connects `core/queue` with a disk and clocks.
//!
//! One thread owns the core and the database. Requests that arrive at the same time share a transaction; their responses are
//! sent after it has been committed.

mod bulk;
mod continuity;
mod driver;
mod error;
mod facts;
mod groups;
mod load;
mod long_poll;
mod metrics;
mod outputs;
mod place;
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

pub use continuity::note_lost_commits;
pub use metrics::QueueMetrics;
pub use muster_queue::{Forecast, Load, Now, Scaler, Settings, WorkerCounts};
pub use place::{Place, QUEUE, QUEUE_FILE, UNMIGRATED_QUEUE, has_entries, move_queue};
pub use queue::TaskQueue;
pub use read::Filter;
pub use read::items::ItemFilter;
pub use request::{Refused, Submission};
pub use schedules::{LastTask, ScheduleEntry, stored_schedules};

#[cfg(test)]
mod tests;
