//! Takes over the units and the software that an agent before 0.5 has set up with scripts. It only writes records, so
//! nothing restarts, and that agent could still continue.

use muster_cloudinit::{CloudConfig, StepKind};

use super::kinds::software::{self, Installer};
use super::kinds::unit;
use crate::apply::journal::{Done, Journal};
use crate::apply::steps::{Machine, StepError};

/// `document` is that of the journal. Can be repeated after an interruption.
pub(in crate::apply) fn adopt(
    machine: &Machine,
    journal: &mut Journal,
    document: &CloudConfig,
) -> Result<(), StepError> {
    for step in &document.steps {
        let Some(hash) = document.scripted.get(&step.id) else { continue };
        if journal.facts().done(step.id.as_str(), step.hash.as_str()).is_some() {
            continue;
        }
        software::adopt(machine, step, Installer::OlderAgent)?;
        let Some(done) = journal.facts().done(step.id.as_str(), hash.as_str()).cloned() else { continue };
        if let StepKind::Unit(unit) = &step.kind {
            unit::adopt(machine, unit)?;
        }
        journal.done(Done { hash: step.hash.to_string(), ..done }).map_err(StepError::Journal)?;
    }
    Ok(())
}
