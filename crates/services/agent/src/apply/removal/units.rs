//! Records units before the steps, so that they can be stopped when they leave. Packages and commands start those under
//! `starts` of recipes.

use muster_cloudinit::StepKind;

use super::List;
use crate::apply::step_runner::{Stop, Worker};
use crate::apply::steps::kinds::unit;
use crate::apply::steps::systemd::{self, Status};
use crate::apply::steps::undo::{Ledger, systemctl};
use crate::apply::steps::{Machine, StepError, services};

impl Worker {
    pub(in crate::apply) fn prepare_units(&self) -> Result<(), Stop> {
        // A kill may have interrupted a command.
        if let Err(error) = unit::watched_folders::after_command(&self.shared.machine) {
            self.run.warn(format!("units may lack the changes of an interrupted command: {}", error.one_line()));
        }
        for (index, step) in self.document.steps.iter().enumerate() {
            if let StepKind::Unit(unit) = &step.kind {
                unit::prepare(&self.shared.machine, unit)
                    .map_err(|error| self.fail(index, 0, None, error.one_line()))?;
            }
        }
        Ok(())
    }

    /// A unit without a record is only listed as kept, so a failure does not end the run.
    pub(in crate::apply) fn record_declared_units(&self) {
        let machine = &self.shared.machine;
        for unit in self.declared_units() {
            let is_own =
                Ledger::of(machine).is_none() || services::was_started_by_document(&self.shared.services, &unit);
            let before = || if is_own { Ok(Status::default()) } else { systemd::status(machine, &unit) };
            if let Err(error) = Ledger::on(machine).record_unit(&unit, before) {
                self.run.warn(format!("{unit} may keep running when its recipe leaves: {}", error.one_line()));
            }
        }
    }

    /// Runs after the steps. A package enables its units only when it is installed, and not when its recipe returns.
    pub(in crate::apply) async fn enable_declared_units(&self) {
        let declared = if self.run.changed() == 0 { Vec::new() } else { self.declared_units() };
        for unit in declared {
            if !matches!(enable_own(&self.shared.machine, &unit).await, Ok(true)) {
                self.run.warn(format!("{unit} may not start at the next boot: the unit cannot be enabled"));
            }
        }
    }

    /// The removals of the same run report a list that cannot be read.
    fn declared_units(&self) -> Vec<String> {
        List::read(&self.shared.folder).map(|list| list.origins.units).unwrap_or_default()
    }
}

/// Enables a unit of the cluster if it runs. Returns false if that fails.
async fn enable_own(machine: &Machine, unit: &str) -> Result<bool, StepError> {
    let status = systemd::status(machine, unit)?;
    let is_due = status.is_active() && !status.is_enabled() && !Ledger::on(machine).is_unit_of_host(unit)?;
    Ok(!is_due || systemctl(machine, &["enable", "--", unit]).await)
}
