//! Records the units under `starts` of recipes, so that they can be stopped when their recipe leaves.

use super::List;
use crate::apply::step_runner::Worker;
use crate::apply::steps::services;

impl Worker {
    /// Runs before the steps. A unit without a record is only listed as kept, so a failure does not end the run.
    pub(in crate::apply) fn record_declared_units(&self) {
        let undoer = self.shared.undoer(&self.document.steps);
        for unit in self.declared_units() {
            let is_own = services::was_started_by_document(&self.shared.services, &unit);
            if let Err(error) = undoer.record_declared_unit(&unit, is_own) {
                self.run.warn(format!("{unit} may keep running when its recipe leaves: {}", error.one_line()));
            }
        }
    }

    /// Runs after the steps. A package enables its units only when it is installed, and not when its recipe returns.
    pub(in crate::apply) async fn enable_declared_units(&self) {
        let declared = if self.run.changed() == 0 { Vec::new() } else { self.declared_units() };
        let undoer = self.shared.undoer(&self.document.steps);
        let disabled = services::disabled(&self.shared.machine, &self.document.steps).unwrap_or_else(|error| {
            self.run.warn(format!("cannot check whether the units of recipes are enabled: {error}"));
            Vec::new()
        });
        for unit in declared.into_iter().chain(disabled) {
            if let Err(error) = undoer.enable_declared_unit(&unit).await {
                self.run.warn(format!("{unit} may not start at the next boot: {}", error.one_line()));
            }
        }
    }

    /// The removals of the same run report a list that cannot be read.
    fn declared_units(&self) -> Vec<String> {
        List::read(&self.shared.folder).map(|list| list.origins.units).unwrap_or_default()
    }
}
