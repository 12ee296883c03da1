//! Tells a unit whose conditions have always kept it from starting from a unit that has run, and that systemd skips now.

use std::collections::BTreeSet;

use muster_cloudinit::{Unit, UnitState};

use super::record::Record;
use crate::apply::steps::systemd::{self, Status};
use crate::apply::steps::undo::systemctl;
use crate::apply::steps::{Context, Machine, StepError};

/// The ids, of a unit and its parts, that systemd may skip. With a damaged record, there are none.
pub(in crate::apply) fn resting(machine: &Machine, unit: &str) -> BTreeSet<String> {
    Record::read(machine, unit).ok().flatten().unwrap_or_default().resting
}

/// Runs at the end of the unit's step, and fails if systemd skips a daemon that has run with the same definition.
pub(super) fn note(unit: &Unit, record: &mut Record, context: &mut Context<'_>) -> Result<(), StepError> {
    let is_started = unit.state == UnitState::Running && !unit.is_template();
    let found = if is_started { with_parts(context.machine, unit)? } else { Vec::new() };
    if let Some(Status { id, .. }) =
        found.iter().find(|status| status.is_skipped() && record.running.contains(&status.id))
    {
        let text = format!(
            "{id} has run before, and systemd skips it now, since a condition is not met; see `systemctl status {id}`. \
             If that is meant, write `state: stopped`"
        );
        context.log.line(&text).map_err(StepError::Log)?;
        return Err(StepError::UnitFails { unit: id.clone() });
    }

    record.resting = found.iter().filter(|status| status.live.rest.is_some()).map(|status| status.id.clone()).collect();
    record.running.clear();
    note_active(record, &found);
    Ok(())
}

/// systemd tests the conditions of a unit only when it is started. The unit's health check reports a failure.
pub(in crate::apply) async fn retry(machine: &Machine, unit: &Unit) -> Result<(), StepError> {
    if !resting(machine, &unit.name).is_empty() {
        for status in with_parts(machine, unit)?.iter().filter(|status| status.is_skipped()) {
            systemctl(machine, &["start", "--", &status.id]).await;
        }
    }
    Ok(())
}

/// A unit that has started since its step has to keep running.
pub(in crate::apply) fn note_late_start(machine: &Machine, unit: &Unit) -> Result<(), StepError> {
    if let Some(mut record) = Record::read(machine, &unit.name)?.filter(|record| !record.resting.is_empty()) {
        let count = record.resting.len();
        note_active(&mut record, &with_parts(machine, unit)?);
        if record.resting.len() < count {
            record.write(machine, &unit.name)?;
        }
    }
    Ok(())
}

fn note_active(record: &mut Record, found: &[Status]) {
    for status in found.iter().filter(|status| status.activity == "active") {
        record.resting.remove(&status.id);
        // The condition of a oneshot service often says that its work is still to be done.
        if !status.live.is_oneshot {
            record.running.insert(status.id.clone());
        }
    }
}

fn with_parts(machine: &Machine, unit: &Unit) -> Result<Vec<Status>, StepError> {
    let status = systemd::status(machine, &unit.name)?;
    let mut all = systemd::parts(machine, &status)?;
    all.insert(0, status);
    Ok(all)
}
