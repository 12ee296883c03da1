//! Examines units before the steps of a document change anything, and keeps new ones from starting without their files.

use muster_cloudinit::setup::Hold;
use muster_cloudinit::{Unit, UnitState};

use super::record::{Record, inputs};
use crate::apply::steps::files::Access;
use crate::apply::steps::systemd::{self, Status};
use crate::apply::steps::undo::{Ledger, systemctl, undo_folder};
use crate::apply::steps::{Machine, StepError, files};

pub(in crate::apply) fn prepare(machine: &Machine, unit: &Unit) -> Result<(), StepError> {
    if !machine.has_systemd() {
        return Ok(());
    }
    let mut record = match Record::read(machine, &unit.name)? {
        Some(record) => record,
        None => first_record(machine, unit)?,
    };
    if unit.state == UnitState::Running && !unit.is_template() {
        Ledger::on(machine).record_unit(&unit.name, || Ok(record.was.clone()))?;
    }
    if record.waits && !is_held(machine, &unit.name) {
        let hold = Hold::of(&unit.name);
        files::put(machine, &machine.inside(&hold.path), hold.content.as_bytes(), Access::public())?;
    }
    // A step is about to restore the files, but the unit may have been restarted with the changed ones.
    if !record.is_stale
        && record.has_changed_files(machine, unit)
        && systemd::status(machine, &unit.name)?.last_change != record.last_change
    {
        record.is_stale = true;
        record.write(machine, &unit.name)?;
    }
    Ok(())
}

fn first_record(machine: &Machine, unit: &Unit) -> Result<Record, StepError> {
    let status = systemd::status(machine, &unit.name)?;
    // On a machine that Muster has created, the packages of recipes may be in the image.
    let may_be_of_host =
        Ledger::of(machine).is_some() || unit.state != UnitState::Running || unit.is_sshd() || !unit.can_wait();
    let is_of_host = status.exists
        && may_be_of_host
        && !is_held(machine, &unit.name)
        && !Ledger::on(machine).owns_unit(&unit.name)?;
    let record = Record {
        waits: !is_of_host && !status.is_active() && unit.can_wait(),
        was: if is_of_host { status } else { Status::default() },
        ..Record::default()
    };
    record.write(machine, &unit.name)?;
    Ok(record)
}

/// Starts the record of a unit that a script has started with its current files.
pub(crate) fn adopt(machine: &Machine, unit: &Unit) -> Result<(), StepError> {
    let status = systemd::status(machine, &unit.name)?;
    let mut record = first_record(machine, unit)?;
    record.waits = false;
    if record.was.exists {
        // The script has found it in use, whatever its state is now.
        record.was.active = vec![status.id.clone()];
    }
    record.started_with = Some(inputs(machine, unit, &status.id));
    record.last_change = status.last_change;
    record.write(machine, &unit.name)
}

/// Whether a drop-in of the agent or of the image keeps the unit from starting.
pub(in crate::apply) fn is_held(machine: &Machine, unit: &str) -> bool {
    let hold = Hold::of(unit);
    machine.inside(&hold.path).exists() && !machine.inside(&hold.release).exists()
}

/// Removes that drop-in, and the file that may have lifted it.
pub(super) async fn release(machine: &Machine, unit: &str) -> Result<(), StepError> {
    let hold = Hold::of(unit);
    Ledger::on(machine).discard_file(&machine.inside(&hold.path))?;
    // systemd asks for the second file until it has reloaded.
    let release = machine.inside(&hold.release);
    if release.exists() && systemctl(machine, &["daemon-reload"]).await {
        fs_err::remove_file(&release).map_err(StepError::write(&release))?;
        release.parent().map(undo_folder);
    }
    Ok(())
}
