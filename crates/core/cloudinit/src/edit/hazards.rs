//! Finds the dangers of an edit that its file does not show.

use super::{NodeEdit, by_id};
use crate::{Absent, Class, Section, Step, StepId, StepKind};

const ONCE: Class = Class::Once { rerun: false };
const OTHERS_READ: u32 = 0o004;

/// The plan decides which of them need a question: that depends on the node's data, and on the kind of run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Hazard {
    /// A command or its `env` has changed, so it runs a second time, although its file has not asked for that.
    RunsAgain(StepId),
    /// A private file gets the ordinary mode.
    BecomesReadable(StepId),
    /// A command runs in the place of one with an `undo`, which protected data would hold back.
    FollowsUndo(StepId),
    /// A file outside of `/etc` is declared absent, and may be data.
    Deletes { step: StepId, path: String },
    /// The applied document cannot be read, so anything may leave the node.
    UnknownPast,
}

pub(super) fn of(edit: &NodeEdit) -> Vec<Hazard> {
    let applied = by_id(edit.applied_steps());
    let loses_undo = edit.gone_steps().any(|old| old.class == ONCE && old.undo.is_some());
    let mut hazards = Vec::new();
    for step in edit.changed_steps() {
        let before = applied.get(step.id.as_str());
        let id = || step.id.clone();
        match &step.kind {
            StepKind::Command(command) => {
                let runs_again = before.is_some() && command.reruns_unasked && command.section == Section::Run;
                hazards.extend(runs_again.then(|| Hazard::RunsAgain(id())));
                hazards.extend((loses_undo && step.class == ONCE).then(|| Hazard::FollowsUndo(id())));
            }
            StepKind::Absent(Absent(path)) if !path.starts_with("/etc/") => {
                hazards.push(Hazard::Deletes { step: id(), path: path.clone() });
            }
            _ if before.is_some_and(|before| becomes_readable(step, before)) => {
                hazards.push(Hazard::BecomesReadable(id()));
            }
            _ => {}
        }
    }
    hazards
}

fn becomes_readable(step: &Step, before: &Step) -> bool {
    let (StepKind::File(new), StepKind::File(old)) = (&step.kind, &before.kind) else { return false };
    let was_private = old.new_mode().is_some_and(|mode| mode & OTHERS_READ == 0);
    was_private && !new.append && new.new_mode().is_none()
}
