//! Decides whether a unit that the host had ends with its entry, and remembers its state for the day on which the host leaves.

use std::collections::BTreeMap;
use std::path::Path;

use muster_types::host_facts::{HostFacts as _, UNIT_FOLDERS};

use super::record::Record;
use crate::apply::steps::systemd::{self, Status};
use crate::apply::steps::undo::takeover::PackageFiles;
use crate::apply::steps::undo::{Ledger, Undoer, systemctl};
use crate::apply::steps::{Machine, StepError};

/// The record has the state that the host had, for each unit that has ended.
const ENDED: &str = "ended units";

/// Whether an edit takes out a unit of the host that no package has brought.
pub(super) fn ends(undoer: &Undoer<'_>, name: &str, status: &Status) -> Result<bool, StepError> {
    let machine = undoer.machine;
    let ledger = Ledger::on(machine);
    let is_new = ledger.owns_unit(name)? && !ledger.is_unit_of_host(name)?;
    Ok(undoer.occasion.ends_takeover(machine)
        && !is_new
        && !machine.facts().sshd_units().contains(&status.id.as_str())
        && has_own_file(machine, status))
}

/// A file that overrides the file of a package does not count, and neither does one that a generator has written.
fn has_own_file(machine: &Machine, status: &Status) -> bool {
    let file = Path::new(&status.live.file);
    let Some(name) = file.file_name().filter(|_| !status.is_masked && !file.starts_with("/run")) else { return false };
    let file = machine.inside(&status.live.file);
    let target = fs_err::canonicalize(&file).ok();
    let namesakes = UNIT_FOLDERS.iter().map(|folder| machine.inside(folder).join(name)).filter(|path| path.exists());
    let packages = PackageFiles::new(machine, machine.root());
    namesakes.chain([file]).chain(target).all(|path| packages.contain(&path) == Some(false))
}

/// Runs before the unit is stopped.
pub(super) fn note_end(machine: &Machine, name: &str, now: &Status) -> Result<(), StepError> {
    let ledger = Ledger::on(machine);
    let mut ended: BTreeMap<String, Status> = ledger.record(ENDED)?.unwrap_or_default();
    // Without a record, the document has only had its file.
    let was = Record::read(machine, name)?.map_or_else(|| now.clone(), |record| record.was);
    ended.entry(name.to_owned()).or_insert(was);
    ledger.put_record(ENDED, &ended)
}

/// For a host that leaves, when it has its files again. Returns what could not be restored, for people.
pub(in crate::apply) async fn restore_ended(machine: &Machine) -> Result<Vec<String>, StepError> {
    let ended: BTreeMap<String, Status> = Ledger::on(machine).record(ENDED)?.unwrap_or_default();
    let mut remaining = Vec::new();
    for (name, was) in ended {
        let now = systemd::status(machine, &name)?;
        let enabled = was.enabled.iter().filter(|unit| !now.enabled.contains(unit)).map(|unit| ("enable", unit));
        let started = was.active.iter().filter(|unit| !now.active.contains(unit)).map(|unit| ("start", unit));
        for (verb, unit) in enabled.chain(started) {
            if !systemctl(machine, &[verb, "--", unit]).await {
                remaining
                    .push(format!("unit:{unit}: the host had it before the cluster, and systemd cannot {verb} it"));
            }
        }
    }
    Ok(remaining)
}
