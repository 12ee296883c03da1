//! Keeps one session with root's rights open for each host.

use std::collections::HashMap;

use muster_ssh::{Client, Problem, Session, SshError, Target};
use muster_types::Redacted;
use parking_lot::Mutex;

pub(crate) struct Logins {
    client: Client,
    /// For `sudo`.
    password: Mutex<Option<Redacted<String>>>,
    known: Mutex<HashMap<Target, Login>>,
}

#[derive(Clone)]
enum Login {
    /// With the rights of the account.
    Plain {
        _session: Session,
    },
    Root(Session),
    /// Not tried again, because hosts lock accounts after a few attempts.
    WrongPassword,
}

impl Logins {
    pub(crate) fn new(client: Client, password: Option<Redacted<String>>) -> Self {
        Self { client, password: Mutex::new(password), known: Mutex::default() }
    }

    pub(crate) fn has_password(&self) -> bool {
        self.password.lock().is_some()
    }

    pub(crate) fn set_password(&self, password: Redacted<String>) {
        *self.password.lock() = Some(password);
    }

    pub(crate) async fn root(&self, target: &Target) -> Result<Session, SshError> {
        let known = self.known.lock().get(target).cloned();
        match known {
            Some(Login::Root(session)) if session.is_alive() => return Ok(session),
            Some(Login::WrongPassword) => return Err(SshError::new(target, Problem::SudoPasswordWrong, "")),
            _ => {}
        }
        let own = Box::pin(self.client.connect(target)).await?;
        let password = self.password.lock().clone();
        let root = Box::pin(own.as_root(password.as_ref())).await;
        let login = match &root {
            Ok(session) => Login::Root(session.clone()),
            Err(error) if error.problem == Problem::SudoPasswordWrong => Login::WrongPassword,
            Err(_) => Login::Plain { _session: own },
        };
        self.known.lock().insert(target.clone(), login);
        root
    }

    pub(crate) fn close(&self, target: &Target) {
        self.known.lock().remove(target);
    }
}
