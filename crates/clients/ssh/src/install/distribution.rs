//! Distributes one program to many hosts: uploads it to the first, and lets the others download it from hosts that have it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::copy::{self, Found, installed_file};
use super::server::Server;
use crate::payload::Transfer;
use crate::session::ProgramCopy;
use crate::{Payload, Session, SshError};

/// The connections to so many idle sources are kept open.
const SOURCES_MAX: usize = 16;
/// Each time hosts have waited so long, another upload starts, so that one slow host does not delay all.
const NEXT_UPLOAD_AFTER: Duration = Duration::from_secs(20);
/// If so many more downloads have failed than succeeded, the hosts probably cannot reach each other.
const FAILURES_MAX: usize = 2;

/// Each source serves one host at a time, so their number doubles with each round.
pub(super) struct Distribution {
    pub(super) payload: Arc<Payload>,
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    /// Idle hosts that have the program.
    sources: VecDeque<Source>,
    transfers: u64,
    succeeded: usize,
    failed: usize,
}

/// The permission for one transfer.
struct Turn<'a> {
    distribution: &'a Distribution,
    /// `None`: this machine.
    source: Option<Source>,
}

#[derive(Clone)]
struct Source {
    session: Session,
    /// `None`: the program that has just been installed.
    copy: Option<ProgramCopy>,
}

impl Distribution {
    pub(super) fn new(payload: Payload) -> Self {
        Self { payload: Arc::new(payload), state: Mutex::default(), changed: Notify::new() }
    }

    /// Installs the program. Returns false if the host already had it. A copy from `lend` spares the transfer.
    pub(super) async fn deliver(&self, session: &Session) -> Result<bool, SshError> {
        let mut known = session.program().lock().await;
        let copy = match known.take() {
            Some(copy) if copy.exists(session).await? => Some(copy),
            _ => None,
        };
        if copy.as_ref().is_some_and(ProgramCopy::is_installed) {
            *known = copy;
            self.offer(session, None);
            return Ok(false);
        }

        let transfer = session.prepare(&self.payload, &installed_file()).await?;
        let turn = match (&transfer, &copy) {
            (Some(transfer), Some(copy)) => transfer.copy_on_host(&copy.open()).await.map(|_| None)?,
            (Some(transfer), None) => Some(self.fetch(transfer).await?.1),
            (None, _) => None,
        };
        self.offer(session, None);
        drop(turn);
        if let Some(copy) = copy {
            copy.release(session).await?;
        }
        Ok(transfer.is_some())
    }

    /// Lets the host run the program for as long as the connection lasts. Leaves nothing there.
    pub(super) async fn lend(&self, session: &Session) -> Result<ProgramCopy, SshError> {
        let mut known = session.program().lock().await;
        if let Some(copy) = known.clone()
            && copy.exists(session).await?
        {
            return Ok(copy);
        }
        let (copy, _turn) = match copy::find(session, &self.payload).await? {
            Found::Installed(copy) => (copy, None),
            Found::Missing(transfer) => {
                let (output, turn) = self.fetch(&transfer).await?;
                (ProgramCopy::parse(session, &output)?, Some(turn))
            }
        };
        self.offer(session, Some(copy.clone()));
        Ok(known.insert(copy).clone())
    }

    /// Returns the output of the transfer, and its turn. That has to last until the host is offered as a source, or the next
    /// host would begin an upload.
    async fn fetch(&self, transfer: &Transfer<'_>) -> Result<(String, Turn<'_>), SshError> {
        let turn = self.turn().await;
        if let Some(Source { session, copy }) = &turn.source {
            let mut output = None;
            if let Some(server) = Server::start(session, copy.as_ref(), self.payload.sha256()).await {
                output = transfer.download(server.address).await.ok();
                self.offer(session, copy.clone());
            }
            self.update(|state| if output.is_some() { state.succeeded += 1 } else { state.failed += 1 });
            if let Some(output) = output {
                return Ok((output, turn));
            }
        }
        Ok((transfer.upload().await?, turn))
    }

    async fn turn(&self) -> Turn<'_> {
        let begun = Instant::now();
        loop {
            let changed = self.changed.notified();
            {
                let mut state = self.state.lock();
                let is_isolated = state.failed >= state.succeeded + FAILURES_MAX;
                let source = if is_isolated { None } else { state.sources.pop_front() };
                if source.is_some()
                    || is_isolated
                    || state.transfers <= begun.elapsed().as_secs() / NEXT_UPLOAD_AFTER.as_secs()
                {
                    state.transfers += 1;
                    return Turn { distribution: self, source };
                }
            }
            tokio::time::timeout(NEXT_UPLOAD_AFTER, changed).await.ok();
        }
    }

    fn offer(&self, session: &Session, copy: Option<ProgramCopy>) {
        self.update(|state| {
            state.sources.retain(|known| known.session.is_alive() && !known.session.is_same(session));
            state.sources.push_front(Source { session: session.clone(), copy });
            state.sources.truncate(SOURCES_MAX);
        });
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.lock());
        self.changed.notify_waiters();
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.distribution.update(|state| state.transfers -= 1);
    }
}
