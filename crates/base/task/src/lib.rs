//! Types for tasks, results of runs, and messages between workers and the queue. Shared by the queue's core, its storage,
//! its API and its workers; versioned, since they are stored on disk and sent over the network.

mod api;
mod constructors;
mod data;
mod ids;
mod items;
mod outcome;
mod output;
mod result;
mod retry;
mod set;
mod shell;
mod short_forms;
mod spec;
pub mod template;
mod view;
mod worker;

pub use api::{
    CancelRequest, ForecastView, LogEvent, Progress, RerunRequest, RerunResult, ScheduleRequest, ScheduleView,
    TaskPage, Tasks,
};
pub use data::{BundledFile, DataError, DataFile};
pub use ids::{RunId, TaskId, TaskIdError, WorkerId};
pub use outcome::{Ended, Outcome, SharedFile};
pub use output::Output;
pub use result::{ItemPage, ItemView, RunDetails, RunView};
pub use retry::{Failure, RetryRule, RetryRuleError};
pub use set::{TaskSet, TaskSetError};
pub use short_forms::ShortFormError;
pub use spec::{
    Batch, Container, Dependency, DependsOn, Items, Limit, QueueName, QueueNameError, Resources, SpecError, TaskSpec,
};
pub use view::{ItemCounts, QueueStats, TaskState, TaskView};
pub use worker::{Attach, Attached, Exchange, OutputChunk, Reply, Run, Stop, Stream, WorkerView};

#[cfg(test)]
mod tests;
