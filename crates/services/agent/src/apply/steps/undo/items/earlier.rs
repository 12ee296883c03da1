//! Starts the ledger of a machine that was created for the cluster, and configured by a version before 0.4.
//!
//! Without this, the next edit would take the cluster's own former settings for those of the system, and a removal would
//! bring them back.

use muster_cloudinit::{Step, StepKind};
use muster_stdx::create_private_dir;

use crate::apply::steps::StepError;
use crate::apply::steps::context::Machine;
use crate::apply::steps::files::resolve;
use crate::apply::steps::undo::change::{Account, Addition, Change, FileChange, MountChange, digest};
use crate::apply::steps::undo::{Ledger, fstab};

const FIRST_ORDINARY_ID: u32 = 1000;

/// Does nothing if the ledger has been started. Can be repeated after an interruption.
pub(in crate::apply) fn record_earlier_steps(machine: &Machine, steps: &[Step]) -> Result<(), StepError> {
    let ledger = Ledger::on(machine);
    let mark = ledger.folder.join("started");
    if ledger.is_existing_host || mark.exists() {
        return Ok(());
    }

    for step in steps {
        match &step.kind {
            StepKind::File(step) => {
                let Ok(path) = resolve(machine, &step.path) else { continue };
                let known = ledger.file(&path)?.unwrap_or_else(|| ledger.new_file(&path));
                let mut file = FileChange { is_origin_unknown: true, ..known };
                if step.append {
                    file.additions.push(Addition::to(b"", &step.content));
                } else if step.volume().is_some() || muster_cloudinit::scripted::is_generated(&step.path) {
                    // No image has a file of this name.
                    file.is_origin_unknown = false;
                    file.written = Some(vec![digest(&step.content)]);
                } else {
                    file.written = Some(Vec::new());
                }
                ledger.put(Change::File(Box::new(file)))?;
            }
            StepKind::Unit(unit) => ledger.put(Change::Unit(unit.name.clone()))?,
            StepKind::Mount(mount) => {
                let line = fstab::line(mount);
                let target = fstab::target(line.as_bytes()).unwrap_or_default();
                let change = MountChange { target, before: Vec::new(), written: vec![line], was_mounted: false };
                ledger.put(Change::Mount(change))?;
            }
            StepKind::User(user) => {
                let found = machine.directory().user(&user.name).ok().flatten();
                if found.is_some_and(|found| found.is_local && found.uid >= FIRST_ORDINARY_ID) {
                    ledger.record_creation(&Account::User(user.name.clone()))?;
                }
            }
            _ => {}
        }
    }
    create_private_dir(&ledger.folder).and_then(|()| fs_err::write(&mark, "")).map_err(StepError::write(&mark))
}
