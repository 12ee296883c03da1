//! Describes what a node's next document changes: its differences, its hazards and its changes of access.
//!
//! Creating a node is an edit from nothing.

mod access;
mod commands;
mod hazards;
mod summary;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

pub use access::AccessChange;
pub use commands::EditedCommands;
pub use hazards::Hazard;
pub use summary::{Found, UsedHost, describe_copy};

use crate::{Change, CloudConfig, Copied, Document, Effect, Purpose, Step, StepHash, StepId, StepKind, diff, items};

/// The last document that a machine has completed.
#[derive(Debug, Clone, Copy)]
pub enum Applied<'a> {
    Nothing,
    /// There is one, but it cannot be parsed.
    Unreadable,
    Known(&'a Document),
}

/// The edit of one node. It follows from the two documents alone; the node's preview says what it has done besides.
pub struct NodeEdit {
    /// `None` for an edit from nothing, and with [`Hazard::UnknownPast`].
    pub applied: Option<Document>,
    pub next: Document,
    /// The steps that run on a machine which accepts the whole edit, in their order.
    pub running: Vec<StepId>,
    pub edited_commands: Option<EditedCommands>,
    /// The effects of the applied document that the next one lacks.
    pub left: Vec<Effect>,
    /// The paths of the files and links that had steps of their own, and that a copy covers now. They have not left.
    pub copied_files: BTreeSet<String>,
    pub access: AccessChange,
    pub hazards: Vec<Hazard>,
    changed: BTreeSet<StepId>,
    gone: BTreeSet<StepId>,
}

impl NodeEdit {
    pub fn between(past: Applied<'_>, next: &Document) -> Self {
        let applied = match past {
            Applied::Known(document) => Some(document),
            Applied::Nothing | Applied::Unreadable => None,
        };
        let nothing = CloudConfig::default();
        let old: &CloudConfig = applied.map_or(&nothing, |document| &**document);

        let (running, edited_commands) = match diff(old, next) {
            Change::None => (Vec::new(), None),
            Change::Converge(steps) => (steps, None),
            Change::Replace { steps, reason } => {
                let edited = applied.map(|applied| EditedCommands::new(applied, next, steps, reason));
                (commands::in_place(old, next), edited)
            }
        };
        let places = Places::of(next);
        let is_copied = |path: &&String| !places.written.contains(path) && places.has_copy_of(path);
        let copied_files = old.steps.iter().filter_map(whole_file).filter(is_copied).cloned().collect();
        let mut edit = Self {
            applied: applied.cloned(),
            next: next.clone(),
            running,
            edited_commands,
            left: left(&old.steps, next, &places, &copied_files),
            copied_files,
            access: AccessChange::between(&old.steps, next),
            hazards: Vec::new(),
            changed: unmatched(&next.steps, &old.steps, Step::is_same_as),
            gone: unmatched(&old.steps, &next.steps, |old, new| new.is_same_as(old)),
        };
        edit.hazards = hazards::of(&edit);
        edit.hazards.extend(matches!(past, Applied::Unreadable).then_some(Hazard::UnknownPast));
        edit
    }

    /// Empty without an applied document.
    pub fn applied_steps(&self) -> &[Step] {
        self.applied.as_ref().map_or(&[], |document| document.steps.as_slice())
    }

    pub fn has_unknown_past(&self) -> bool {
        self.hazards.last() == Some(&Hazard::UnknownPast)
    }

    /// Whether the applied document lacks this step of the next one.
    pub fn is_changed(&self, step: &Step) -> bool {
        self.changed.contains(&step.id)
    }

    /// The steps of the next document that are new or changed.
    pub fn changed_steps(&self) -> impl Iterator<Item = &Step> {
        self.next.steps.iter().filter(|step| self.is_changed(step))
    }

    /// The steps of the applied document that are removed or changed.
    pub fn gone_steps(&self) -> impl Iterator<Item = &Step> {
        self.applied_steps().iter().filter(|step| self.gone.contains(&step.id))
    }

    /// The files, trees and folders of software that the edit writes anew, or that leave.
    pub fn changed_paths(&self) -> BTreeSet<String> {
        let steps = self.changed_steps().chain(self.gone_steps()).filter(|step| step.purpose() != Purpose::Folder);
        steps.filter_map(|step| step.kind.place()).cloned().collect()
    }

    /// The steps to which a revert returns: the applied ones without the ended access. `None` if they are unchanged.
    pub fn reverted(&self) -> Option<Vec<Step>> {
        let applied = self.applied.as_ref().filter(|_| !self.access.ended.is_empty())?;
        let mut reverted = CloudConfig::clone(applied);
        let changed = self.access.ended.restrict(&mut reverted);
        (!changed.is_empty()).then_some(reverted.steps)
    }

    /// Whether a user loses a key, password, sudo rule, group or account, or may do so.
    pub fn may_end_access(&self) -> bool {
        !self.access.losing.is_empty() || self.has_unknown_past()
    }
}

fn by_id(steps: &[Step]) -> BTreeMap<&str, &Step> {
    steps.iter().map(|step| (step.id.as_str(), step)).collect()
}

/// The ids of the `steps` for which `others` have no equal one. A command keeps its hash when its id changes.
fn unmatched(steps: &[Step], others: &[Step], is_same: impl Fn(&Step, &Step) -> bool) -> BTreeSet<StepId> {
    let hashes: BTreeSet<&StepHash> = others.iter().map(|step| &step.hash).collect();
    let others = by_id(others);
    let has_match = |step: &Step| {
        let other = others.get(step.id.as_str());
        match (&step.kind, other.map(|other| &other.kind)) {
            // Their hashes do not tell the default from a lock that also applies to an account of the host.
            (StepKind::Password(password), Some(StepKind::Password(other))) if password.lock != other.lock => false,
            _ => hashes.contains(&step.hash) || other.is_some_and(|other| is_same(step, other)),
        }
    };
    steps.iter().filter(|step| !has_match(step)).map(|step| step.id.clone()).collect()
}

/// The path of a step that a copy can take the place of.
fn whole_file(step: &Step) -> Option<&String> {
    match &step.kind {
        StepKind::File(file) if !file.append => Some(&file.path),
        StepKind::Link(link) => Some(&link.path),
        _ => None,
    }
}

/// The paths at which a document has whole files.
struct Places<'a> {
    written: BTreeSet<&'a String>,
    copies: BTreeMap<&'a Path, &'a Copied>,
}

impl<'a> Places<'a> {
    fn of(document: &'a CloudConfig) -> Self {
        Self {
            written: document.steps.iter().filter_map(whole_file).collect(),
            copies: document.copies().map(|copy| (Path::new(&copy.path), copy)).collect(),
        }
    }

    fn has_copy_of(&self, path: &str) -> bool {
        let path = Path::new(path);
        path.ancestors().filter_map(|above| self.copies.get(above)).any(|copy| copy.covers(path))
    }
}

/// A file that only passes from one kind of step to another has not left.
fn left(old: &[Step], next: &CloudConfig, places: &Places<'_>, copied_files: &BTreeSet<String>) -> Vec<Effect> {
    if old.is_empty() {
        return Vec::new();
    }
    let stays = |step: &Step| match step.copy() {
        Some(copy) => !copy.is_tree() && (places.written.contains(&copy.path) || places.has_copy_of(&copy.path)),
        None => whole_file(step).is_some_and(|path| copied_files.contains(path)),
    };
    let wanted = items(&next.steps);
    let effects = old.iter().filter(|step| !stays(step)).flat_map(Step::effects);
    effects.filter(|effect| effect.item.has_left(&wanted)).collect()
}
