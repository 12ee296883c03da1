//! Finds the units in whose watched files and folders a command has changed something.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;

use muster_cloudinit::{Step, StepKind, Unit, UnitState};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::record::Record;
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::{Machine, StepError};

/// Of the record that exists while a command runs, so that a kill loses no restart.
const KEY: &str = "watched folders before a command";

/// Later versions must be able to read it.
#[derive(Serialize, Deserialize)]
struct Watched {
    paths: Vec<String>,
    digest: String,
}

/// The units of a document that a command can make restart.
pub(in crate::apply) fn watchers(steps: &[Step]) -> impl Iterator<Item = &Unit> {
    let units = steps.iter().filter_map(|step| if let StepKind::Unit(unit) = &step.kind { Some(unit) } else { None });
    units.filter(|unit| unit.state == UnitState::Running && !unit.named.is_empty())
}

pub(in crate::apply) fn before_command(machine: &Machine, steps: &[Step]) -> Result<(), StepError> {
    after_command(machine)?;
    let mut all = BTreeMap::new();
    for unit in watchers(steps) {
        all.insert(&unit.name, Watched { paths: unit.named.clone(), digest: digest(machine, &unit.named) });
    }
    if all.is_empty() { Ok(()) } else { Ledger::on(machine).put_record(KEY, &all) }
}

/// Marks the units whose paths have changed, so that their steps restart them.
pub(in crate::apply) fn after_command(machine: &Machine) -> Result<(), StepError> {
    let ledger = Ledger::on(machine);
    let Some(all) = ledger.record::<BTreeMap<String, Watched>>(KEY)? else { return Ok(()) };
    for (unit, _) in all.iter().filter(|(_, watched)| digest(machine, &watched.paths) != watched.digest) {
        if let Some(record) = Record::read(machine, unit)? {
            Record { is_stale: true, ..record }.write(machine, unit)?;
        }
    }
    ledger.remove_record(KEY)
}

/// Whether the step is about a unit that waits for a restart.
pub(in crate::apply) fn is_stale(machine: &Machine, step: &Step) -> bool {
    watchers(std::slice::from_ref(step))
        .any(|unit| matches!(Record::read(machine, &unit.name), Ok(Some(Record { is_stale: true, .. }))))
}

/// Covers the names, sizes, times, modes and owners at and below the paths. It reads no file, and stays on their file systems.
fn digest(machine: &Machine, paths: &[String]) -> String {
    let mut hash = Sha256::new();
    for root in paths.iter().map(|path| machine.inside(path)) {
        let device = root.metadata().map(|found| found.dev()).ok();
        let mut waiting = vec![root.clone()];
        while let Some(path) = waiting.pop() {
            hash.update(path.as_os_str().as_encoded_bytes());
            let found = if path == root { path.metadata() } else { path.symlink_metadata() };
            match found {
                Ok(found) if found.is_dir() => {
                    let entries = fs_err::read_dir(&path).into_iter().flatten().flatten();
                    let start = waiting.len();
                    waiting.extend(entries.take_while(|_| Some(found.dev()) == device).map(|entry| entry.path()));
                    waiting[start..].sort();
                }
                Ok(found) => {
                    let time = (found.mtime(), found.mtime_nsec());
                    let access = (found.mode(), found.uid(), found.gid());
                    hash.update(format!("\0{:?}\0", (found.ino(), found.len(), time, access)));
                }
                Err(error) => hash.update([u8::from(error.kind() == ErrorKind::NotFound)]),
            }
        }
    }
    hex::encode(hash.finalize())
}
