//! Attaches a worker to the task queue, runs its sessions one after another, and shuts it down.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use muster_executor::{Engine, Shared, remove_old_folders};
use muster_queue_port::{QueueError, WorkSource};
use muster_stdx::{Backoff, OnError, Supervisor};
use muster_sys::session::UserIds;
use muster_task::{Attach, WorkerId};
use tokio_util::sync::CancellationToken;

use crate::output::Outbox;
use crate::run_queue::RunQueue;
use crate::session::{Session, SessionEnd, since_boot};
use crate::slots::Slots;

const RETRY_FIRST: Duration = Duration::from_millis(100);
const RETRY_LONGEST: Duration = Duration::from_secs(5);
const CLEANING_INTERVAL: Duration = Duration::from_hours(1);

pub struct Config {
    /// The worker's resources and whose tasks it accepts.
    pub hello: Attach,
    /// The environment of its runs.
    pub environment: BTreeMap<String, String>,
    pub containers: Option<Engine>,
    /// The account of the programs that run outside of containers, if it is not the worker's.
    pub user: Option<UserIds>,
    /// Called with the end of the worker's lease, as time since boot; zero means that it has no lease.
    pub lease: Arc<dyn Fn(Duration) + Send + Sync>,
    /// Called with notices for people.
    pub tell: OnNotice,
}

pub type OnNotice = Arc<dyn Fn(Notice) + Send + Sync>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// The worker cannot limit the memory of runs outside of containers.
    NoMemoryLimit,
    /// The task queue cannot be reached; the worker keeps trying.
    NoQueue {
        error: String,
    },
    Attached {
        worker: WorkerId,
        lease: Duration,
    },
    NotHeard {
        error: String,
    },
    HeardAgain,
    /// Its runs are killed, because the task queue assigns them to other workers.
    LeaseLost,
    /// Repeated from time to time until the runs have ended.
    Draining {
        running: usize,
        /// Duration of the longest run so far.
        longest: Duration,
    },
}

/// Ways to stop a worker.
#[derive(Debug, Clone, Default)]
pub struct Stops {
    /// Running tasks finish; waiting ones are returned.
    pub drain: CancellationToken,
    /// Running tasks are killed; the task queue assigns them to other workers when the lease ends.
    pub quit: CancellationToken,
}

#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    #[error("cannot prepare to run tasks")]
    Executor(#[source] io::Error),
    #[error("the queue refuses this worker")]
    Refused(#[source] QueueError),
}

pub struct Worker {
    config: Config,
    source: Arc<dyn WorkSource>,
}

impl Worker {
    pub fn new(config: Config, source: Arc<dyn WorkSource>) -> Self {
        Self { config, source }
    }

    /// Works until it is stopped. When this returns, no process of a run is left.
    pub async fn run(self, stops: Stops) -> Result<(), WorkerError> {
        let Config { mut hello, environment, containers, user, lease: leased, tell } = self.config;
        let shared = Shared::new(environment, containers).map_err(WorkerError::Executor)?.with_user(user);
        hello.enforces_memory = shared.enforces_memory();
        if !hello.enforces_memory {
            tell(Notice::NoMemoryLimit);
        }
        let run_queue = Arc::new(RunQueue::new(hello.total.clone(), stops.drain.clone()));
        let outbox = Arc::new(Outbox::default());
        let slots = Arc::new(Slots::new(Arc::clone(&run_queue), Arc::clone(&outbox), Arc::new(shared)));
        let cleaning = Supervisor::new();
        cleaning.spawn("old folders of runs", OnError::Log, clean());
        let result = loop {
            let Some(attached) = attach(&*self.source, &hello, &stops, &tell).await else { break Ok(()) };
            let (worker, lease, sent) = match attached {
                Ok(attached) => attached,
                Err(error) => break Err(WorkerError::Refused(error)),
            };
            tell(Notice::Attached { worker, lease });
            outbox.open();
            let posting = Supervisor::new();
            posting.spawn("output of tasks", OnError::Log, post(Arc::clone(&self.source), worker, Arc::clone(&outbox)));
            let conversation = Session {
                source: Arc::clone(&self.source),
                run_queue: &run_queue,
                slots: &slots,
                stops: &stops,
                leased: &*leased,
                tell: &tell,
            };
            let end = conversation.run(worker, lease, sent).await;
            posting.shutdown(Duration::ZERO).await;
            outbox.close();
            match end {
                SessionEnd::Left => break Ok(()),
                SessionEnd::Quit => {
                    run_queue.abandon();
                    break Ok(());
                }
                SessionEnd::LeaseLost => {
                    run_queue.abandon();
                    run_queue.until_idle().await;
                    leased(Duration::ZERO);
                }
            }
        };
        cleaning.shutdown(Duration::ZERO).await;
        run_queue.close();
        // The threads end after their runs, which have already ended.
        let ended = tokio::task::spawn_blocking(move || slots.join()).await;
        if let Err(error) = ended {
            tracing::error!(%error, "the threads for tasks did not end");
        }
        result
    }
}

type Attaching = Result<(WorkerId, Duration, Duration), QueueError>;

/// Retries until it succeeds. `None`: the worker was stopped.
async fn attach(source: &dyn WorkSource, hello: &Attach, stops: &Stops, tell: &OnNotice) -> Option<Attaching> {
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_LONGEST);
    let mut is_reported = false;
    loop {
        let sent = since_boot();
        let asked = tokio::select! {
            // If an attachment succeeds just now, the task queue forgets it when its lease ends.
            () = stops.drain.cancelled() => return None,
            () = stops.quit.cancelled() => return None,
            asked = source.attach(hello) => asked,
        };
        match asked {
            Ok(attached) => return Some(Ok((attached.worker, Duration::from_millis(attached.lease_ms), sent))),
            Err(error @ (QueueError::Refused(_) | QueueError::Unsupported { .. })) => return Some(Err(error)),
            Err(error) => {
                if !std::mem::replace(&mut is_reported, true) {
                    tell(Notice::NoQueue { error: muster_stdx::chain(&error) });
                }
            }
        }
        tokio::select! {
            // The start of the loop checks both tokens again.
            () = stops.drain.cancelled() => {}
            () = stops.quit.cancelled() => {}
            _ = backoff.wait() => {}
        }
    }
}

/// Lets kept folders expire also while no runs with files start.
async fn clean() -> Result<(), tokio::task::JoinError> {
    loop {
        tokio::time::sleep(CLEANING_INTERVAL).await;
        if let Err(error) = tokio::task::spawn_blocking(remove_old_folders).await? {
            tracing::warn!(%error, "cannot remove the old folders of runs");
        }
    }
}

/// Sends output as long as the worker is attached.
async fn post(source: Arc<dyn WorkSource>, worker: WorkerId, outbox: Arc<Outbox>) -> Result<(), QueueError> {
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_LONGEST);
    loop {
        let chunks = outbox.next_message();
        if chunks.is_empty() {
            outbox.filled.notified().await;
            continue;
        }
        match source.output(worker, &chunks).await {
            Ok(()) => {
                outbox.settle(&chunks);
                backoff.reset();
            }
            Err(error @ (QueueError::Unavailable(_) | QueueError::Disk(_))) => {
                tracing::debug!(error = muster_stdx::chain(&error), "sending output of tasks again");
                outbox.put_back(chunks);
                backoff.wait().await;
            }
            // The lease is over; the session will notice it as well.
            Err(error @ QueueError::Gone { .. }) => return Err(error),
            // Give up only on this output: if the task ended here, programs would wait forever for space in the buffer.
            Err(error) => {
                tracing::warn!(error = muster_stdx::chain(&error), "some output of tasks is lost");
                outbox.settle(&chunks);
            }
        }
    }
}
