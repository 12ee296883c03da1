//! Finds what a machine can still apply after commands that it has run were edited.

use crate::{Change, CloudConfig, Document, StepId, diff, with_past};

/// Commands that were changed, removed or moved after they have run. The whole edit needs a new machine, or an existing
/// host whose user accepts them.
#[derive(Debug)]
pub struct EditedCommands {
    pub steps: Vec<StepId>,
    /// For people: `runcmd[1] was changed, and the old one has run`.
    pub reason: String,
    /// The next document with the commands that have run in their place. `None` if that is no valid document.
    pub rest: Option<Document>,
    /// The steps of `rest` that run.
    pub rest_steps: Vec<StepId>,
}

impl EditedCommands {
    /// `None` if the machine can apply the whole document.
    pub fn between(applied: &Document, next: &Document) -> Option<Self> {
        let Change::Replace { steps, reason } = diff(applied, next) else { return None };
        Some(Self::new(applied, next, steps, reason))
    }

    pub(super) fn new(applied: &Document, next: &Document, steps: Vec<StepId>, reason: String) -> Self {
        let trees = applied.tree().zip(next.tree());
        let rest = trees.and_then(|(old, new)| Document::of(&with_past(&old, applied, &new, next)).ok());
        let rest_steps = rest.as_ref().map(|rest| running(applied, rest)).unwrap_or_default();
        Self { steps, reason, rest, rest_steps }
    }
}

/// The steps that run if edited commands run on top of the former ones.
pub(super) fn in_place(applied: &CloudConfig, next: &CloudConfig) -> Vec<StepId> {
    let mut next = next.clone();
    next.edits_in_place = true;
    running(applied, &next)
}

fn running(applied: &CloudConfig, next: &CloudConfig) -> Vec<StepId> {
    match diff(applied, next) {
        Change::Converge(steps) => steps,
        Change::None | Change::Replace { .. } => Vec::new(),
    }
}
