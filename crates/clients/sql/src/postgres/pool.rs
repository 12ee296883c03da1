//! Lends sessions to the threads of a process, and connects again after the server was lost.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use muster_stdx::Backoff;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::connect::connect;
use super::runtime;
use super::session::{STATEMENT_TIMEOUT, Session};
use super::settings::Settings;
use crate::Error;

const SESSIONS_MAX: usize = 6;
/// At the beginning of an outage callers wait this long, which outlasts a restart of the server. Later ones fail at once.
const OUTAGE_WAIT: Duration = Duration::from_secs(5);

pub(super) struct Pool {
    pub(super) settings: Arc<Settings>,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    idle: Vec<Session>,
    lent: usize,
    /// Since when the server is unavailable, and why.
    outage: Option<(Instant, Error)>,
}

/// A place in the pool. Its session is closed with it, which rolls back a transaction, unless it is given back.
pub(super) struct Lent {
    pool: Arc<Pool>,
    session: Option<Session>,
}

impl Pool {
    /// Fails at once if the server is unavailable.
    pub(super) fn open(settings: Arc<Settings>) -> Result<Arc<Self>, Error> {
        let state = State { idle: vec![new_session(&settings)?], ..State::default() };
        Ok(Arc::new(Self { settings, state: Mutex::new(state), changed: Condvar::new() }))
    }

    pub(super) fn lend(self: &Arc<Self>) -> Result<Lent, Error> {
        let idle = self.state.lock().take_idle(&self.settings);
        let session = idle.map_or_else(|| runtime::blocking(|| self.wait_for_session()), Ok)?;
        Ok(Lent { pool: Arc::clone(self), session: Some(session) })
    }

    fn wait_for_session(self: &Arc<Self>) -> Result<Session, Error> {
        let (mut state, deadline) = (self.state.lock(), Instant::now() + STATEMENT_TIMEOUT);
        loop {
            if let Some(session) = state.take_idle(&self.settings) {
                return Ok(session);
            }
            if let Some((since, error)) = state.outage.clone() {
                if Instant::now() >= deadline.min(since + OUTAGE_WAIT) {
                    return Err(error);
                }
                self.changed.wait_until(&mut state, since + OUTAGE_WAIT);
            } else if state.lent < SESSIONS_MAX {
                state.lent += 1;
                match MutexGuard::unlocked(&mut state, || new_session(&self.settings)) {
                    Ok(session) => return Ok(session),
                    Err(error) => {
                        state.lent -= 1;
                        self.begin_outage(&mut state, error);
                    }
                }
            } else if self.changed.wait_until(&mut state, deadline).timed_out() {
                return Err(self.unavailable("all connections of this process are busy".to_owned()));
            }
        }
    }

    /// Called when a session has lost the server. The idle ones may have lost it without noticing.
    pub(super) fn report_loss(self: &Arc<Self>, reason: String) -> Error {
        let (error, mut state) = (self.unavailable(reason), self.state.lock());
        state.idle.clear();
        self.begin_outage(&mut state, error.clone());
        error
    }

    fn unavailable(&self, reason: String) -> Error {
        Error::Unavailable { location: self.settings.location(), reason }
    }

    fn begin_outage(self: &Arc<Self>, state: &mut State, error: Error) {
        if state.outage.is_none() {
            state.outage = Some((Instant::now(), error));
            runtime::spawn(reconnect(Arc::downgrade(self)));
        }
    }

    /// Returns whether the outage has ended.
    fn record_attempt(&self, attempt: Result<Session, Error>) -> bool {
        let mut state = self.state.lock();
        match attempt {
            Ok(session) => {
                state.idle.push(session);
                state.outage = None;
                self.changed.notify_all();
            }
            Err(error) => state.outage = state.outage.take().map(|(since, _)| (since, error)),
        }
        state.outage.is_none()
    }
}

impl State {
    fn take_idle(&mut self, settings: &Settings) -> Option<Session> {
        self.idle.retain(|session| !session.is_closed() && !settings.newest.is_after(session.link.timeline));
        let session = self.idle.pop()?;
        self.lent += 1;
        Some(session)
    }
}

impl Lent {
    pub(super) fn session(&mut self) -> &mut Session {
        self.session.as_mut().expect("it is taken only when the place is given up")
    }

    /// The session must not be in a transaction.
    pub(super) fn give_back(mut self) {
        self.session().timeout = STATEMENT_TIMEOUT;
        let session = self.session.take();
        self.pool.state.lock().idle.extend(session);
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        self.pool.state.lock().lent -= 1;
        self.pool.changed.notify_one();
    }
}

fn new_session(settings: &Arc<Settings>) -> Result<Session, Error> {
    let settings = Arc::clone(settings);
    runtime::wait(async move { connect(&settings, None).await }).map(Session::new)
}

async fn reconnect(pool: Weak<Pool>) {
    let mut backoff = Backoff::from_millis(50, 500);
    while let Some(pool) = pool.upgrade() {
        let attempt = connect(&pool.settings, None).await;
        if pool.record_attempt(attempt.map(Session::new)) {
            return;
        }
        backoff.wait().await;
    }
}
