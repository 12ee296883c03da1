//! Compares the owner's right to use `sudo` before and after a change, which a log-in without the password cannot do.

use std::io;

use super::stored::Trial;
use crate::apply::Shared;
use crate::apply::steps::SudoRight;

impl Shared {
    /// The right of this account when a trial begins. An `earlier` trial that it continues may have taken that right away.
    pub(super) fn sudo_before(&self, account: &str, earlier: Option<&Trial>) -> SudoRight {
        let now = SudoRight::of(&self.machine, account).unwrap_or_else(|error| {
            // The edit may be the one that repairs sudo.
            tracing::warn!(error = error.one_line(), "cannot ask sudo for the owner's right");
            SudoRight::Usable
        });
        let earlier = earlier.filter(|earlier| earlier.terms.sudo_account.as_deref() == Some(account));
        earlier.and_then(|earlier| earlier.sudo_before).map_or(now, |before| before.max(now))
    }

    pub(in crate::apply) fn has_lost_sudo(&self) -> io::Result<bool> {
        let Some(trial) = self.trial.read()? else { return Ok(false) };
        let Some((account, before)) = trial.terms.sudo_account.zip(trial.sudo_before) else { return Ok(false) };
        let now = SudoRight::of(&self.machine, &account).map_err(|error| io::Error::other(error.one_line()))?;
        Ok(now < before)
    }
}
