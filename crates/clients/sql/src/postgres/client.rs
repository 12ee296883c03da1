//! Runs statements and transactions on sessions of the pool. It holds a session only during a transaction.

use std::cell::RefCell;
use std::time::Duration;

use super::batch::Batch;
use super::codec::{Encoded, decode};
use super::pool::Lent;
use super::server::Server;
use super::session::{Failed, Reply, Step};
use super::timeline::Timeline;
use crate::{Error, Lock, Row, ToParameter};

/// Deferred statements are sent when there are this many, or when their parameters have this size.
const DEFERRED_MAX: usize = 256;
const DEFERRED_BYTES_MAX: usize = 1 << 20;
/// For the statements that copy or migrate a whole state.
const LONG_TIMEOUT: Duration = Duration::from_mins(30);
/// The first half of the keys of advisory locks: `Must`.
const LOCK_CLASS: i32 = 0x4d75_7374;

pub(crate) struct Client {
    server: Server,
    lock: Lock,
    /// `None` outside of a transaction. After an error, the transaction stays failed until it is ended.
    transaction: RefCell<Option<Result<Work, Error>>>,
}

struct Work {
    lent: Lent,
    deferred: Vec<Step>,
    /// Follows `deferred`.
    batch: Option<Batch>,
    deferred_bytes: usize,
}

pub(crate) struct Answer {
    pub(crate) rows: Vec<Row>,
    pub(crate) changed: usize,
}

impl Client {
    pub(crate) fn new(server: Server, lock: Lock) -> Self {
        Self { server, lock, transaction: RefCell::new(None) }
    }

    pub(crate) fn defer(&self, sql: &str, parameters: &[&dyn ToParameter]) -> Result<(), Error> {
        self.defer_with(|work| work.add(&self.server, sql, parameters, true))
    }

    pub(crate) fn defer_row(
        &self,
        sql: &'static str,
        key: (u64, u64),
        parameters: &[&dyn ToParameter],
    ) -> Result<(), Error> {
        self.defer_with(|work| {
            if work.batch.as_ref().is_some_and(|batch| !batch.admits(sql, key)) {
                work.end_batch()?;
            }
            let step = work.step(&self.server, sql, parameters, true)?;
            work.batch.get_or_insert_with(|| Batch::new(sql)).push(key, step);
            Ok(())
        })
    }

    fn defer_with(&self, add: impl FnOnce(&mut Work) -> Result<(), Failed>) -> Result<(), Error> {
        let is_alone = self.transaction.borrow().is_none();
        self.with_session(|work| {
            add(work)?;
            if is_alone || work.deferred.len() >= DEFERRED_MAX || work.deferred_bytes >= DEFERRED_BYTES_MAX {
                work.send()?;
            }
            Ok(())
        })
    }

    /// `keeps`: whether the session keeps the prepared statement.
    pub(crate) fn run(&self, sql: &str, parameters: &[&dyn ToParameter], keeps: bool) -> Result<Answer, Error> {
        let reply = self.with_session(|work| {
            work.add(&self.server, sql, parameters, keeps)?;
            work.send()
        })?;
        let rows = reply.rows.iter().map(|row| decode(row, self.server.key())).collect::<Result<_, _>>()?;
        Ok(Answer { rows, changed: usize::try_from(reply.changed).unwrap_or(usize::MAX) })
    }

    pub(super) fn script(&self, sql: &str) -> Result<(), Error> {
        self.with_session(|work| {
            work.send()?;
            work.lent.session().script(sql.to_owned())
        })
    }

    /// The timeline of the server of the current transaction, and when it was started.
    pub(super) fn origin(&self) -> Result<(Option<Timeline>, String), Error> {
        self.with_session(|work| {
            let link = &work.lent.session().link;
            Ok((link.timeline, link.started.clone()))
        })
    }

    pub(crate) fn promotions(&self) -> Result<u32, Error> {
        Ok(self.origin()?.0.map_or(0, |timeline| timeline.number.saturating_sub(1)))
    }

    pub(crate) fn server_start(&self) -> Result<String, Error> {
        Ok(self.origin()?.1)
    }

    pub(crate) fn timeline(&self) -> Result<String, Error> {
        let table: i64 = self
            .run("SELECT CAST(tableoid AS bigint) FROM store", &[], true)?
            .rows
            .pop()
            .ok_or(Error::NoRow)?
            .get(0)?;
        Ok(format!("{:08X}-{table}", self.origin()?.0.map_or(0, |timeline| timeline.number)))
    }

    pub(crate) fn begin(&self) -> Result<(), Error> {
        self.begin_checked(&[self.lock])
    }

    /// The check follows the locks. A takeover and a move hold all locks, so they come before the check or after the commit.
    pub(super) fn begin_checked(&self, locks: &[Lock]) -> Result<(), Error> {
        self.start("BEGIN", || {
            self.take_locks(locks)?;
            self.server.check_access(self)
        })
    }

    pub(crate) fn begin_snapshot(&self) -> Result<(), Error> {
        self.start("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY", || {
            self.allow_long_work()?;
            self.server.check_access(self)
        })
    }

    pub(crate) fn begin_exclusive(&self) -> Result<(), Error> {
        self.start("BEGIN", || {
            self.take_locks(&Lock::ALL)?;
            self.allow_long_work()
        })
    }

    pub(crate) fn commit(&self) -> Result<(), Error> {
        // If the session is lost before the commit is sent, the outcome is known.
        let added = self.with_session(|work| work.add(&self.server, "COMMIT", &[], true));
        let transaction = self.transaction.take();
        added?;
        let mut work = transaction.ok_or(Error::Aborted)??;
        let sent = work.send();
        let is_lost = matches!(sent, Err(Failed::Lost(_)));
        match sent.map_err(|failed| self.explain(failed)) {
            Ok(_) => {
                work.lent.give_back();
                Ok(())
            }
            Err(Error::Unavailable { location, reason }) if is_lost => Err(Error::UnknownOutcome { location, reason }),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn rollback(&self) {
        if let Some(Ok(mut work)) = self.transaction.take()
            && work.lent.session().script("ROLLBACK".to_owned()).is_ok()
        {
            work.lent.give_back();
        }
    }

    fn start(&self, begin: &str, prepare: impl FnOnce() -> Result<(), Error>) -> Result<(), Error> {
        self.rollback();
        self.transaction.replace(Some(Ok(Work::new(&self.server)?)));
        self.defer(begin, &[]).and_then(|()| prepare()).inspect_err(|_| self.rollback())
    }

    fn take_locks(&self, locks: &[Lock]) -> Result<(), Error> {
        let take =
            |lock: &Lock| self.defer(&format!("SELECT pg_advisory_xact_lock({LOCK_CLASS}, {})", *lock as i32), &[]);
        locks.iter().try_for_each(take)
    }

    fn allow_long_work(&self) -> Result<(), Error> {
        self.script("SET LOCAL idle_in_transaction_session_timeout = '2min'")?;
        self.with_session(|work| {
            work.lent.session().timeout = LONG_TIMEOUT;
            Ok(())
        })
    }

    /// Any error closes the session, so that nothing of its transaction can be committed.
    fn with_session<T>(&self, call: impl FnOnce(&mut Work) -> Result<T, Failed>) -> Result<T, Error> {
        let mut transaction = self.transaction.borrow_mut();
        let Some(open) = transaction.as_mut() else {
            let mut work = Work::new(&self.server)?;
            let value = call(&mut work).map_err(|failed| self.explain(failed))?;
            work.lent.give_back();
            return Ok(value);
        };
        let result = call(open.as_mut().map_err(|error| error.clone())?).map_err(|failed| self.explain(failed));
        if let Err(error) = &result {
            *open = Err(error.clone());
        }
        result
    }

    fn explain(&self, failed: Failed) -> Error {
        match failed {
            Failed::Lost(reason) => self.server.pool().report_loss(reason),
            // Another host may accept writes.
            Failed::ReadOnly => self.server.pool().report_loss("the server is read-only".to_owned()),
            Failed::Refused(reason) => Error::Refused { location: self.server.location(), reason },
        }
    }
}

impl Work {
    fn new(server: &Server) -> Result<Self, Error> {
        Ok(Self { lent: server.pool().lend()?, deferred: Vec::new(), batch: None, deferred_bytes: 0 })
    }

    fn add(&mut self, server: &Server, sql: &str, parameters: &[&dyn ToParameter], keeps: bool) -> Result<(), Failed> {
        self.end_batch()?;
        let step = self.step(server, sql, parameters, keeps)?;
        self.deferred.push(step);
        Ok(())
    }

    fn end_batch(&mut self) -> Result<(), Failed> {
        if let Some(batch) = self.batch.take() {
            self.deferred.extend(batch.into_steps(self.lent.session())?);
        }
        Ok(())
    }

    fn step(
        &mut self,
        server: &Server,
        sql: &str,
        parameters: &[&dyn ToParameter],
        keeps: bool,
    ) -> Result<Step, Failed> {
        let statement = self.lent.session().prepare(sql, keeps)?;
        let pairs = parameters.iter().zip(statement.params());
        let encoded: Option<Vec<_>> =
            pairs.map(|(value, kind)| Encoded::new(value.to_parameter(), kind, server.key())).collect();
        let parameters = encoded.filter(|encoded| encoded.len() == statement.params().len());
        let parameters = parameters.ok_or_else(|| Failed::Refused(format!("the parameters do not fit `{sql}`")))?;
        self.deferred_bytes += parameters.iter().map(Encoded::size).sum::<usize>();
        Ok(Step { statement, parameters })
    }

    fn send(&mut self) -> Result<Reply, Failed> {
        self.end_batch()?;
        self.deferred_bytes = 0;
        let steps = std::mem::take(&mut self.deferred);
        self.lent.session().send(steps)
    }
}
