//! The client of a controller, and the types of its operations, which the controller uses too.
//!
//! The types are non-exhaustive, so that a release can add fields and variants. Create a request with `new`, and assign the
//! fields that you need:
//!
//! ```text
//! let client = Client::new(Endpoint::from_environment()?)?;
//! let mut options = Options::default();
//! options.files.push(File::read("cluster.yaml")?);
//! let mut plan = Plan::new(Source::file("cluster.yaml"));
//! plan.diff = true;
//! let result = client.run(&plan, &options).await?;
//! ```

mod client;
mod constructors;
mod endpoint;
mod error;
pub mod operation;
pub mod request;
pub mod result;
mod tls;

pub use client::Client;
pub use endpoint::{Credentials, Endpoint};
pub use error::Error;
pub use muster_types::{ClusterName, GroupName, KeptItem, NodeName, Phase, Redacted, ResourceKind, Timestamp};

/// The types of status, events and errors.
pub mod api {
    pub use muster_api::{
        ApiError, Condition, Event, EventBody, Health, HealthReport, HealthState, LogStream, NodeStatus,
        OrderingProcess, PeerReport, Role, ServiceStatus, ServiceVoter, StatusDocument, StepOutcome, VolumeStatus,
        WorkerState,
    };
}

/// The types of tasks and schedules.
pub mod task {
    pub use muster_task::{
        Attach, Batch, BundledFile, CancelRequest, Container, DataError, DataFile, Dependency, DependsOn, Failure,
        ForecastView, ItemCounts, ItemPage, ItemView, Items, Limit, LogEvent, Outcome, Output, Progress, QueueName,
        QueueStats, RerunRequest, RerunResult, Resources, RetryRule, RunDetails, RunId, RunView, ScheduleRequest,
        ScheduleView, SpecError, Stream, TaskId, TaskPage, TaskSet, TaskSpec, TaskState, TaskView, Tasks, WorkerId,
        WorkerView,
    };
}
