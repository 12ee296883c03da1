//! Keeps one session with root's rights open for each host.

use std::collections::HashMap;
use std::sync::Arc;

use muster_provider::PasswordKind;
use muster_ssh::{Client, Problem, Session, SshError, Target};
use muster_types::Redacted;
use parking_lot::Mutex;

use crate::absence::Absences;

pub(crate) struct Logins {
    pub(crate) client: Client,
    absences: Arc<Absences>,
    /// For `sudo`.
    password: Mutex<Option<Redacted<String>>>,
    /// The lock of a host allows one attempt at a time, so that a wrong password is sent only once.
    known: Mutex<HashMap<Target, Arc<tokio::sync::Mutex<Option<Login>>>>>,
}

enum Login {
    /// With the rights of the account.
    Plain {
        _session: Session,
    },
    Root(Session),
    /// Not tried again, because hosts lock accounts after a few attempts.
    WrongPassword {
        _session: Session,
    },
}

impl Logins {
    pub(crate) fn new(client: Client, absences: Arc<Absences>, password: Option<Redacted<String>>) -> Self {
        Self { client, absences, password: Mutex::new(password), known: Mutex::default() }
    }

    pub(crate) fn has_password(&self, kind: PasswordKind) -> bool {
        match kind {
            PasswordKind::Login => self.client.password().is_some(),
            PasswordKind::Sudo => self.password.lock().is_some(),
        }
    }

    pub(crate) fn set_password(&self, kind: PasswordKind, password: Redacted<String>) {
        match kind {
            PasswordKind::Login => self.client.set_password(password),
            PasswordKind::Sudo => *self.password.lock() = Some(password),
        }
    }

    /// A session with the rights of the account.
    pub(crate) async fn plain(&self, target: &Target) -> Result<Session, SshError> {
        self.absences.check(&self.client, target).await?;
        Box::pin(self.client.connect(target)).await
    }

    pub(crate) async fn root(&self, target: &Target) -> Result<Session, SshError> {
        let slot = Arc::clone(self.known.lock().entry(target.clone()).or_default());
        // Before the lock, so that callers share a failure, too. It returns the session that is open.
        let own = self.plain(target).await?;
        let mut known = slot.lock().await;
        match &*known {
            Some(Login::Root(session)) if session.is_alive() => return Ok(session.clone()),
            Some(Login::WrongPassword { .. }) => return Err(SshError::new(target, Problem::SudoPasswordWrong, "")),
            _ => {}
        }
        // `sudo` usually asks for the account's own password.
        let password = self.password.lock().clone().or_else(|| self.client.password());
        let root = Box::pin(own.as_root(password.as_ref())).await;
        let login = match &root {
            Ok(session) => Login::Root(session.clone()),
            Err(error) if error.problem == Problem::SudoPasswordWrong => Login::WrongPassword { _session: own },
            Err(_) => Login::Plain { _session: own },
        };
        *known = Some(login);
        root
    }

    pub(crate) fn close(&self, target: &Target) {
        self.known.lock().remove(target);
    }
}
