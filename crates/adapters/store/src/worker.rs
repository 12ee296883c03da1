//! The thread that owns the connection, and the transactions that concurrent writes share.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use muster_sql::{Connection, Error, Server};
use muster_store::{Durability, StoreError};
use tokio::sync::{mpsc, oneshot};

use crate::change_watch;
use crate::error::Fault;

/// Most requests that wait; further callers wait until there is room.
pub(crate) const WAITING_MAX: usize = 256;

/// Most writes that share a transaction.
const BATCH_MAX: usize = WAITING_MAX;

/// Work to do with the connection, and the caller waiting for it.
pub(crate) struct Request {
    pub(crate) kind: Kind,
    pub(crate) job: Box<dyn Job>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Read,
    Write,
}

pub(crate) trait Job: Send {
    /// Does the work and stores its result; returns true on success.
    fn run(&mut self, connection: &Connection) -> bool;

    /// Sends the stored result, or the error of the whole transaction.
    fn reply(self: Box<Self>, transaction: Result<(), Error>);
}

/// A job with a typed result.
pub(crate) struct Typed<T, F> {
    operation: &'static str,
    work: Option<F>,
    result: Option<Result<T, StoreError>>,
    reply: oneshot::Sender<Result<T, StoreError>>,
}

impl<T, F> Typed<T, F>
where
    T: Send + 'static,
    F: FnOnce(&Connection) -> Result<T, Fault> + Send + 'static,
{
    /// `operation` completes "cannot … in the state".
    pub(crate) fn boxed(operation: &'static str, work: F) -> (Box<dyn Job>, oneshot::Receiver<Result<T, StoreError>>) {
        let (reply, answer) = oneshot::channel();
        (Box::new(Self { operation, work: Some(work), result: None, reply }), answer)
    }
}

impl<T, F> Job for Typed<T, F>
where
    T: Send + 'static,
    F: FnOnce(&Connection) -> Result<T, Fault> + Send + 'static,
{
    fn run(&mut self, connection: &Connection) -> bool {
        let Some(work) = self.work.take() else { return false };
        let result = work(connection).map_err(|fault| fault.during(self.operation));
        let good = result.is_ok();
        self.result = Some(result);
        good
    }

    fn reply(self: Box<Self>, transaction: Result<(), Error>) {
        let operation = self.operation;
        let result = match (transaction, self.result) {
            (Ok(()), Some(result)) => result,
            // The job's own error is the better response: it would have been the same in any transaction.
            (Err(_), Some(Err(refusal))) => Err(refusal),
            (Err(error @ (Error::Sqlite(_) | Error::Aborted)), _) => {
                Err(StoreError::Io { operation, source: Box::new(RolledBack(error)) })
            }
            (Err(error), _) => Err(error.during(operation)),
            (Ok(()), None) => Err(StoreError::Closed),
        };
        // The caller may have gone; the work is done in any case.
        drop(self.reply.send(result));
    }
}

/// The error of a transaction, reported to all its callers.
#[derive(Debug, thiserror::Error)]
#[error("the transaction was rolled back")]
struct RolledBack(#[source] Error);

/// Processes requests until all handles are closed.
pub(crate) fn work(connection: &Connection, mut requests: mpsc::Receiver<Request>, transactions: &AtomicU64) {
    let mut waiting = Vec::with_capacity(BATCH_MAX);
    while requests.blocking_recv_many(&mut waiting, BATCH_MAX) > 0 {
        let (reads, writes): (Vec<_>, Vec<_>) = waiting.drain(..).partition(|request| request.kind == Kind::Read);
        // Reads go first, so that they see only committed data, and never wait for the disk.
        for mut read in reads {
            read.job.run(connection);
            read.job.reply(Ok(()));
        }
        if !writes.is_empty() {
            let mut jobs: Vec<_> = writes.into_iter().map(|request| request.job).collect();
            let result = commit(connection, &mut jobs);
            transactions.fetch_add(1, Ordering::Relaxed);
            for job in jobs {
                job.reply(result.clone());
            }
            if let Some(path) = connection.file().and_then(rusqlite::Connection::path).filter(|_| result.is_ok()) {
                change_watch::notify(Path::new(path));
            }
        }
    }
}

/// Each job has its own savepoint: if it fails, only its own writes are rolled back.
fn commit(connection: &Connection, jobs: &mut [Box<dyn Job>]) -> Result<(), Error> {
    connection.transaction(Durability::PowerFailure, || {
        for job in jobs {
            connection.savepoint(|| job.run(connection))?;
        }
        if connection.is_shared() { Server::announce(connection) } else { Ok(()) }
    })
}
