//! Requests to the thread that owns the queue.

use muster_queue::{Now, Progress, Refusal, Wait};
use muster_queue_port::QueueError;
use muster_task::{Attach, Attached, Exchange, Reply, TaskSet, TaskSpec, WorkerId};
use sha2::{Digest as _, Sha256};
use tokio::sync::oneshot;

use crate::bulk::{BulkAction, Changed};
use crate::driver::Driver;
use crate::rows::{Key, Text};

pub(crate) type Answer<T> = oneshot::Sender<Result<T, QueueError>>;

pub(crate) enum Request {
    /// Changes nothing, and is answered from committed data.
    Query(Query),
    Update(Update),
}

pub(crate) type Query = Box<dyn FnOnce(&mut Driver, Now) + Send>;

/// A change of the queue. Several share a transaction, and what has to be known of each before decides how it is made.
pub(crate) enum Update {
    Submit {
        batch: Submission,
        answer: Answer<TaskSet>,
    },
    Attach {
        attach: Attach,
        answer: Answer<Attached>,
    },
    Exchange {
        worker: WorkerId,
        request: Exchange,
        answer: Answer<Reply>,
    },
    /// Answered with the affected tasks.
    BulkAction {
        order: BulkAction,
        ids: TaskSet,
        answer: Answer<Changed>,
    },
    Schedule {
        entry: Box<crate::ScheduleEntry>,
        answer: Answer<crate::ScheduleEntry>,
    },
    ClusterSchedules {
        entries: Vec<crate::ScheduleEntry>,
        answer: Answer<()>,
    },
    Unschedule {
        name: String,
        answer: Answer<Option<crate::ScheduleEntry>>,
    },
}

/// Tasks that are accepted together or not at all.
#[derive(Debug, Clone, Default)]
pub struct Submission {
    pub(crate) tasks: Vec<(TaskSpec, Text)>,
    pub(crate) key: Option<Key>,
}

#[derive(Debug, thiserror::Error)]
#[error("the key `{0}` was already used for other tasks; use a new key for a new request")]
pub(crate) struct KeyReused(pub(crate) String);

/// The live state of an unfinished task; the fields are `None` if it has ended.
#[derive(Debug, Clone, Default)]
pub(crate) struct Live {
    pub(crate) progress: Option<Progress>,
    pub(crate) wait: Option<Wait>,
    pub(crate) worker: Option<String>,
}

impl Submission {
    /// `key`: the client's idempotency key. A repeated request returns the original tasks, for as long as results are kept.
    pub fn new(specs: Vec<TaskSpec>, key: Option<String>) -> Result<Self, serde_json::Error> {
        let with_text = |spec: TaskSpec| Text::of(&spec).map(|text| (spec, text));
        let tasks: Vec<(TaskSpec, Text)> = specs.into_iter().map(with_text).collect::<Result<_, _>>()?;
        let key = key.map(|text| {
            let texts = tasks.iter().flat_map(|(_, text)| [Some(&text.spec), text.values.as_ref()]).flatten();
            let digest = texts.fold(Sha256::new(), |digest, text| digest.chain_update(text).chain_update([0]));
            Key { text, digest: digest.finalize().to_vec() }
        });
        Ok(Self { tasks, key })
    }

    /// Recognises a repetition by the text of the request, for tasks whose times count from the moment of each request.
    #[must_use]
    pub fn identified_by(mut self, request: &[u8]) -> Self {
        if let Some(key) = &mut self.key {
            key.digest = Sha256::digest(request).to_vec();
        }
        self
    }
}

/// One of several tasks was rejected, so none was accepted.
#[derive(Debug, thiserror::Error)]
#[error("task {number} of {count} was rejected, so none was accepted")]
pub struct Refused {
    pub number: usize,
    pub count: usize,
    #[source]
    pub source: Refusal,
}

impl Update {
    /// Whether its changes must survive a power failure. Leases need not: see `Queue::mark_workers_unconfirmed`.
    pub(crate) fn is_lasting(&self) -> bool {
        match self {
            Self::Exchange { request, .. } => !request.ended.is_empty(),
            _ => true,
        }
    }

    /// Whether it may free space: a task that fills the disk can be ended, and old results can be deleted.
    pub(crate) fn may_free_space(&self) -> bool {
        matches!(self, Self::BulkAction { order: BulkAction::Cancel { .. } | BulkAction::Forget, .. })
    }

    pub(crate) fn refuse(self, error: QueueError) {
        // The caller may have gone.
        match self {
            Self::Submit { answer, .. } => drop(answer.send(Err(error))),
            Self::BulkAction { answer, .. } => drop(answer.send(Err(error))),
            Self::Attach { answer, .. } => drop(answer.send(Err(error))),
            Self::Exchange { answer, .. } => drop(answer.send(Err(error))),
            Self::Schedule { answer, .. } => drop(answer.send(Err(error))),
            Self::ClusterSchedules { answer, .. } => drop(answer.send(Err(error))),
            Self::Unschedule { answer, .. } => drop(answer.send(Err(error))),
        }
    }
}
