//! The task queue as a state machine: which task is next, for which worker, and with what result. Time is an input; changes
//! to store and responses to workers are outputs.
//!
//! The caller must send a response only after the changes made for it have been stored. After
//! a crash, it creates a new `Queue` from the stored changes (`restore`) and continues.
//!
//! Costs: a waiting task takes about 100 bytes, and an array of a million items as much as one task. All operations on
//! a task take logarithmic time in the number of waiting tasks.

mod assign;
mod cancel;
mod dependencies;
mod explain;
mod finish;
mod forecast;
mod journal;
mod limits;
mod placement;
mod queue;
mod recovery;
mod scale;
mod schedule;
mod scheduling_class;
mod submit;
mod task;
mod timers;
mod totals;
mod workers;

pub use dependencies::is_due_to_dependency;
pub use explain::{Progress, Wait};
pub use forecast::Forecast;
pub use journal::{Change, Now};
pub use queue::{Queue, Settings};
pub use recovery::{Stored, StoredItem, Where};
pub use scale::{Load, Scaler, WorkerCounts};
pub use schedule::{Due, Overlap, OverlapError, Schedule, ScheduleError};
pub use submit::{Accepted, Past, PastState, Refusal};
pub use totals::{BOUNDS_S, Histogram, Totals};
pub use workers::{Answer, UnknownWorker};
