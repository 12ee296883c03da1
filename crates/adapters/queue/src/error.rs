//! Errors from the queue's database and files.

use muster_queue_port::QueueError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Fault {
    #[error("the task database failed")]
    Sql(#[from] muster_sql::Error),
    #[error("a stored task record is invalid")]
    Json(#[from] serde_json::Error),
    #[error("`{0}` is not a task state")]
    State(String),
    #[error("an admitted task was rejected")]
    Admitted(muster_queue::Refusal),
    #[error("the database has lost recent changes of tasks")]
    LostCommits,
    #[error("cannot access an output file")]
    File(#[from] std::io::Error),
}

impl From<rusqlite::Error> for Fault {
    fn from(error: rusqlite::Error) -> Self {
        Self::Sql(error.into())
    }
}

impl Fault {
    /// Whether the transaction has certainly changed nothing, and this is still the only queue. Workers then keep their leases.
    pub(crate) fn keeps_assignments(&self) -> bool {
        use muster_sql::Error::{Deposed, UnknownOutcome, Unusable};
        !matches!(self, Self::LostCommits | Self::Sql(UnknownOutcome { .. } | Deposed | Unusable { .. }))
    }
}

impl From<Fault> for QueueError {
    fn from(fault: Fault) -> Self {
        Self::Disk(Box::new(fault))
    }
}
