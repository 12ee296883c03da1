//! Decides which commands run again after the revert of a first document: only those whose effects it takes back.
//!
//! A host also reverts when its owner was merely interrupted, and a second `mkfs` would then destroy data.

use muster_cloudinit::{Class, Item, Section, Step, StepKind};

use super::setters::only_sets_state;
use crate::apply::journal::{Done, StepDetails};
use crate::apply::removal::List;

pub(in crate::apply) const HAS_RUN: &str =
    "it counts as done, since it ran before the host's first configuration was reverted; `rerun: true` repeats it";

/// The record for a command of the next document, if it must not run again. Recipes mark such commands themselves.
pub(in crate::apply) fn lasting(step: &Step, removed: &List) -> Option<Done> {
    let StepKind::Command(command) = &step.kind else { return None };
    let runs_once =
        command.section == Section::Run && (step.class == Class::Once { rerun: false } || command.reruns_unasked);
    let has_lasted = runs_once && removed.keeps_own(&Item::Command(step.hash.to_string()));
    (has_lasted && !only_sets_state(&command.text)).then(|| Done {
        id: step.id.to_string(),
        hash: step.hash.to_string(),
        carried: true,
        detail: Some(HAS_RUN.to_owned()),
        memo: StepDetails { provisional: true, ..StepDetails::default() },
        ..Done::default()
    })
}
