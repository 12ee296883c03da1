//! Starts the ledger of a machine that was created for the cluster, and configured by a version before 0.4.
//!
//! Without this, the next edit would take the cluster's own former settings for those of the system, and a removal would
//! bring them back.

use std::collections::BTreeSet;

use muster_cloudinit::migrations::convert;
use muster_cloudinit::{StepKind, parse_document};

use super::node::{Node, REMOVED, exists};
use crate::apply::steps::StepError;
use crate::apply::steps::files::resolve;
use crate::apply::steps::undo::change::{Account, Addition, Change, FileChange, MountChange, digest};
use crate::apply::steps::undo::{Ledger, fstab};

/// Agents of 0.4 and 0.5 wrote this file when they had started the ledger.
const STARTED: &str = "/var/lib/muster/apply/changes/started";
const FIRST_ORDINARY_ID: u32 = 1000;

pub(super) fn migrate(node: &mut Node<'_>) -> Result<(), StepError> {
    let machine = node.machine;
    if Ledger::of(machine).is_some() || has_ledger(node)? {
        return Ok(());
    }
    // The ledger needs the units that the scripts stand for, and not the scripts.
    let document = node.document()?;
    let typed = convert(&document.text).and_then(|conversion| parse_document(&conversion.document).ok());
    let steps = typed.map_or(document.steps, |typed| typed.steps);

    let ledger = Ledger::on(machine);
    let mut recorded = BTreeSet::new();
    for step in &steps {
        match &step.kind {
            StepKind::File(step) => {
                let Ok(path) = resolve(machine, &step.path) else { continue };
                // A record from an earlier attempt would get each addition twice.
                let known = if recorded.insert(path.clone()) { None } else { ledger.file(&path)? };
                let known = known.unwrap_or_else(|| ledger.new_file(&path));
                let mut file = FileChange { is_origin_unknown: true, ..known };
                if step.append {
                    file.additions.push(Addition::to(b"", &step.content));
                } else if step.volume().is_some() {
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
                // Only the lookup in a directory can fail, and its users are not local.
                let found = machine.directory().user(&user.name).ok().flatten();
                if found.is_some_and(|found| found.is_local && found.uid >= FIRST_ORDINARY_ID) {
                    ledger.record_creation(&Account::User(user.name.clone()))?;
                }
            }
            _ => {}
        }
    }
    node.flush_ledger()
}

/// All agents that store the origins of their documents also keep the ledger.
fn has_ledger(node: &Node<'_>) -> Result<bool, StepError> {
    let has_origins = node.read_json(REMOVED)?.is_some_and(|list| list["lacks_origins"] != true);
    Ok(has_origins || exists(&node.machine.inside(STARTED))?)
}
