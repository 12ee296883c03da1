//! Ends an operator's open shells, commands and streams when the operator is removed or gets another role.

use std::time::Duration;

use muster_store::StoreError;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::operators::{Operator, OperatorError, Operators};
use crate::sign_in::Browser;

/// How often the file is checked while there are open sessions: a removed operator's session lasts at most this much
/// longer.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The operators, as last read from their file.
pub(crate) struct Invitations {
    operators: Operators,
    known: watch::Sender<Vec<Operator>>,
    /// Held while reading and publishing, so that an older state never replaces a newer one.
    reading: Mutex<()>,
}

/// An operator's open request. An extension of each request; for local callers it never ends.
#[derive(Debug, Clone, Default)]
pub struct Session {
    invited: Option<(Operator, watch::Receiver<Vec<Operator>>)>,
    /// Set if the request has the token of a browser that signed in.
    pub(crate) browser: Option<Browser>,
}

impl Session {
    /// Waits until the operator is removed, gets another role, or signs out.
    pub async fn ended(mut self) {
        let Some(browser) = self.browser.take() else { return self.revoked().await };
        tokio::select! {
            // Both only wait.
            () = browser.ended() => {}
            () = self.revoked() => {}
        }
    }

    pub(crate) fn operator(&self) -> Option<&Operator> {
        self.invited.as_ref().map(|(operator, _)| operator)
    }

    async fn revoked(self) {
        match self.invited {
            None => std::future::pending().await,
            Some((operator, mut known)) => {
                let was_removed = known.wait_for(|known| !known.contains(&operator)).await.is_ok();
                if !was_removed {
                    // The controller is stopping, and ends its requests itself.
                    std::future::pending::<()>().await;
                }
            }
        }
    }
}

impl Invitations {
    pub(crate) fn new(operators: Operators) -> Self {
        Self { operators, known: watch::Sender::new(Vec::new()), reading: Mutex::default() }
    }

    /// Reads the file again, so that removed operators are rejected at once.
    pub(crate) fn find(
        &self,
        is_shown: impl Fn(&Operator) -> bool,
    ) -> Result<Option<(Operator, Session)>, OperatorError> {
        match self.look() {
            // Workers keep their tasks while a shared database is away, during which nobody can be removed from it.
            Err(OperatorError::Store(StoreError::Unavailable { .. })) if self.known.borrow().iter().any(&is_shown) => {}
            result => result?,
        }
        let found = self.known.borrow().iter().find(|operator| is_shown(operator) && !operator.has_expired()).cloned();
        Ok(found.map(|operator| {
            (operator.clone(), Session { invited: Some((operator, self.known.subscribe())), browser: None })
        }))
    }

    /// The names of the operators who have this account, as of the last call of `find`.
    pub(crate) fn of_account(&self, account: &str) -> Vec<String> {
        let known = self.known.borrow();
        known.iter().filter(|it| it.account() == Some(account)).map(|operator| operator.name.clone()).collect()
    }

    fn look(&self) -> Result<(), OperatorError> {
        let _reading = self.reading.lock();
        let mut now = self.operators.all()?;
        now.retain(|operator| !operator.has_expired());
        self.known.send_if_modified(|known| {
            let is_news = *known != now;
            *known = now;
            is_news
        });
        Ok(())
    }

    /// Checks the file regularly while there are open sessions.
    pub(crate) async fn watch(&self, token: CancellationToken) {
        while token.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
            if self.known.receiver_count() > 0
                && let Err(error) = self.look()
            {
                tracing::warn!(error = muster_stdx::chain(&error), "removed operators may still have sessions open");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use muster_api::Role;

    use super::*;

    #[tokio::test]
    async fn a_session_ends_with_its_invitation_and_with_its_role() {
        let operators = Operators::new(muster_store::Documents::in_memory());
        let tokens = ["gone", "changed", "stays"]
            .map(|name| operators.add(name, Role::Operate, crate::OperatorTerms::default()).unwrap());
        let invitations = Invitations::new(operators.clone());
        let open = |index: usize| {
            let found = invitations.find(|operator| operator.has_token(tokens[index].expose())).unwrap();
            found.unwrap().1.ended()
        };
        let (gone, changed, stays) = (open(0), open(1), open(2));
        operators.remove("gone").unwrap();
        operators.set_role("changed", Role::Read).unwrap();
        let token = CancellationToken::new();
        tokio::select! {
            () = async { tokio::join!(gone, changed); } => {}
            () = stays => panic!("this operator was not removed"),
            () = invitations.watch(token.clone()) => unreachable!("it runs until it is cancelled"),
        }
        assert!(invitations.find(|operator| operator.has_token(tokens[0].expose())).unwrap().is_none());
    }
}
