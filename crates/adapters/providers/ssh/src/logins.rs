//! Keeps one session with root's rights open for each host.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use muster_provider::PasswordKind;
use muster_ssh::{Client, ControllerLogin, Problem, Session, SshError, Target};
use muster_types::Redacted;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use crate::absence::Absences;

/// Longer than the 15 minutes in which `pam_faillock` counts failures.
const PASSWORD_PAUSE: Duration = Duration::from_hours(1);

pub(crate) struct Logins {
    pub(crate) client: Client,
    absences: Arc<Absences>,
    controller: Option<ControllerLogin>,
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
    pub(crate) fn new(
        client: Client,
        absences: Arc<Absences>,
        password: Option<Redacted<String>>,
        controller: Option<ControllerLogin>,
    ) -> Self {
        Self { client, absences, controller, password: Mutex::new(password), known: Mutex::default() }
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
        let root = Box::pin(self.become_root(&own, password.as_ref())).await;
        let login = match &root {
            Ok(session) => Login::Root(session.clone()),
            Err(error) if error.problem == Problem::SudoPasswordWrong => Login::WrongPassword { _session: own },
            Err(_) => Login::Plain { _session: own },
        };
        *known = Some(login);
        root
    }

    /// A controller opens this provider anew for each pass, so it notes a refused password in a file.
    async fn become_root(&self, own: &Session, password: Option<&Redacted<String>>) -> Result<Session, SshError> {
        let Some((controller, text)) = self.controller.as_ref().zip(password) else {
            return own.as_root(password).await;
        };
        let attempt = format!("{}\n{}\n{}", own.resolved().user, own.target(), text.expose());
        let note = controller.refusals.join(format!("sudo={}", hex::encode(&Sha256::digest(attempt)[..4])));
        let age = fs_err::metadata(&note).and_then(|file| file.modified()).ok().and_then(|at| at.elapsed().ok());
        if controller.is_unattended && age.is_some_and(|age| age < PASSWORD_PAUSE) {
            return Err(SshError::new(own.target(), Problem::SudoPasswordWrong, ""));
        }

        let root = own.as_root(password).await;
        // The answer of `sudo` is the result to report.
        match &root {
            Err(error) if error.problem == Problem::SudoPasswordWrong => {
                muster_stdx::create_private_dir(&controller.refusals).and_then(|()| fs_err::write(note, "\n")).ok()
            }
            _ => fs_err::remove_file(note).ok(),
        };
        root
    }

    pub(crate) fn close(&self, target: &Target) {
        self.known.lock().remove(target);
    }
}
