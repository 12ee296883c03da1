//! Decides whether a unit that packages or commands of a recipe start belongs to the cluster or to the host.

use std::io;

use super::Undoer;
use crate::apply::steps::StepError;
use crate::apply::steps::services::{self, UnitState};
use crate::apply::steps::undo::change::Change;
use crate::apply::steps::undo::system::systemctl;

impl Undoer<'_> {
    /// Decides only once, so a unit of the host stays the host's if it is down during a later run. One that was enabled
    /// but did not run gets both records. `is_own`: an earlier document is known to have started it.
    pub(in crate::apply) fn record_declared_unit(&self, name: &str, is_own: bool) -> Result<(), StepError> {
        let ledger = self.ledger();
        let started = Change::Unit(name.to_owned());
        if ledger.get(&started.key())?.is_some() || self.is_unit_of_host(name)? {
            return Ok(());
        }

        let state = if ledger.is_existing_host && !is_own { self.unit_state(name)? } else { UnitState::default() };
        if state.is_active || state.is_enabled {
            ledger.put(Change::UnitOfHost(name.to_owned()))?;
        }
        let runs_for_host = state.is_active || state.is_enabled && services::is_starting(self.machine);
        if runs_for_host { Ok(()) } else { ledger.put(started) }
    }

    /// Enables a unit of the cluster if it runs.
    pub(in crate::apply) async fn enable_declared_unit(&self, name: &str) -> Result<(), StepError> {
        let state = self.unit_state(name)?;
        let is_due = state.is_active && !state.is_enabled && !self.is_unit_of_host(name)?;
        if is_due && !systemctl(self.machine, &["enable", "--", name]).await {
            return Err(failure(io::Error::other("the unit cannot be enabled")));
        }
        Ok(())
    }

    pub(super) fn is_unit_of_host(&self, name: &str) -> Result<bool, StepError> {
        Ok(self.ledger().get(&Change::UnitOfHost(name.to_owned()).key())?.is_some())
    }

    pub(super) fn unit_state(&self, name: &str) -> Result<UnitState, StepError> {
        services::unit_state(self.machine, name).map_err(failure)
    }
}

pub(super) fn failure(source: io::Error) -> StepError {
    StepError::Program { program: "systemctl".to_owned(), source }
}
