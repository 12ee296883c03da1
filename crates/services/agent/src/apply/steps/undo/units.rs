//! Records whether a unit belongs to the cluster or to the host.

use std::collections::BTreeSet;

use muster_cloudinit::defined_unit;

use super::Ledger;
use super::change::Change;
use crate::apply::steps::systemd::Status;
use crate::apply::steps::{StepError, services};

impl Ledger<'_> {
    /// Decides only once, so a unit of the host stays the host's if it is down during a later run. One that was enabled
    /// but did not run gets both records. `before` returns its state from before the cluster.
    pub(in crate::apply) fn record_unit(
        &self,
        name: &str,
        before: impl FnOnce() -> Result<Status, StepError>,
    ) -> Result<(), StepError> {
        if self.has_started_unit(name)? || self.is_unit_of_host(name)? {
            return Ok(());
        }
        let status = before()?;
        if status.is_active() || status.is_enabled() {
            self.put(Change::UnitOfHost(name.to_owned()))?;
        }
        let runs_for_host = status.is_active() || status.is_enabled() && services::is_starting(self.machine);
        if runs_for_host { Ok(()) } else { self.put(Change::Unit(name.to_owned())) }
    }

    pub(in crate::apply) fn forget_unit(&self, name: &str) -> Result<(), StepError> {
        for change in [Change::Unit(name.to_owned()), Change::UnitOfHost(name.to_owned())] {
            self.get(&change.key())?.map_or(Ok(()), |record| self.remove(&record))?;
        }
        Ok(())
    }

    pub(in crate::apply) fn has_started_unit(&self, name: &str) -> Result<bool, StepError> {
        Ok(self.get(&Change::Unit(name.to_owned()).key())?.is_some())
    }

    pub(in crate::apply) fn is_unit_of_host(&self, name: &str) -> Result<bool, StepError> {
        Ok(self.get(&Change::UnitOfHost(name.to_owned()).key())?.is_some())
    }

    /// Whether the cluster has started the unit, or has written its only file.
    pub(in crate::apply) fn owns_unit(&self, name: &str) -> Result<bool, StepError> {
        let record = self.file(&self.machine.inside("/etc/systemd/system").join(name))?;
        let has_defined = record.is_some_and(|file| file.original.is_none()) && !self.is_unit_of_package(name);
        Ok(has_defined || self.has_started_unit(name)?)
    }

    /// The units whose only file is deleted when the host leaves.
    pub(in crate::apply) fn defined_units(&self) -> Result<BTreeSet<String>, StepError> {
        let unit = |change: Change| {
            let Change::File(file) = change else { return None };
            let name = defined_unit(&self.machine.path_on_node(&file.path))?.to_owned();
            (!self.is_unit_of_package(&name) && file.is_new_and_unchanged()).then_some(name)
        };
        Ok(self.all()?.into_iter().filter_map(unit).collect())
    }

    fn is_unit_of_package(&self, name: &str) -> bool {
        ["/lib", "/usr/lib"].iter().any(|folder| self.machine.inside(folder).join("systemd/system").join(name).exists())
    }
}
