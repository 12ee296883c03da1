//! Notes which files pass between copies and entries of `write_files`, and which entries have left a tree.

use std::collections::{BTreeMap, BTreeSet};

use muster_cloudinit::{Effect, FileStep, Item, Step, StepKind};

use super::list::{Entry, List, NOT_PRUNED, Transition};
use crate::apply::Shared;
use crate::apply::journal::{Done, StepDetails};
use crate::apply::steps::kinds::copy::handover::{Handover, LeftFile, Sources, claimed_files};
use crate::apply::steps::kinds::copy::{departure, removal};
use crate::apply::steps::{Machine, StepError};

impl List {
    /// The entries of the old steps must be there.
    pub(super) fn note_copies(&mut self, transition: &Transition<'_>, wanted: &BTreeSet<Item>) {
        let Transition { machine, old, facts, new, .. } = *transition;
        let is_done = |step: &Step| facts.done(step.id.as_str(), step.hash.as_str()).is_some();
        let changed = new.steps.iter().filter(|step| !is_done(step)).filter_map(Step::copy);
        self.changed_copies = changed.map(muster_cloudinit::Copied::item).collect();

        // The item of a tree that has left stands for its leftovers too.
        self.entries.retain(|entry| match &entry.effect.item {
            Item::Leftovers(path) => wanted.contains(&Item::Copy { path: path.clone(), is_tree: true }),
            _ => true,
        });
        let mut leftovers = Vec::new();
        for item in &self.changed_copies {
            if let Item::Copy { path, is_tree: true } = item
                && departure::has_leftovers(machine, &new.steps, path)
            {
                let effect =
                    Effect { item: Item::Leftovers(path.clone()), step: format!("copies[{path}]"), value: None };
                let recipe = self.origins.recipes.get(path).cloned();
                leftovers.push(Entry { occasion: self.occasion(), ..Entry::due(effect, recipe) });
            }
        }
        self.add_all(leftovers);

        let adjusted = old.iter().filter_map(|step| {
            let StepKind::File(file) = &step.kind else { return None };
            let done = facts.done(step.id.as_str(), step.hash.as_str())?;
            (done.memo.adjusted && file.is_plain_and_whole()).then_some((&file.path, file))
        });
        let adjusted: BTreeMap<&String, &FileStep> = adjusted.collect();
        let left = self.entries.iter().filter_map(|entry| match &entry.effect.item {
            item @ Item::File(path) if !wanted.contains(item) => Some((path, adjusted.get(path).copied())),
            _ => None,
        });
        let mut handed_over = claimed_files(machine, &new.steps, left);
        for (path, is_adjusted) in &mut handed_over {
            *is_adjusted |= self.handed_over.get(path) == Some(&true);
        }
        self.handed_over = handed_over;
    }

    /// What the document with these steps takes over from former ones. Changes nothing, but may block.
    pub(in crate::apply) fn handover(&self, machine: &Machine, steps: &[Step]) -> Result<Handover, StepError> {
        let files = self
            .handed_over
            .iter()
            .map(|(path, &is_adjusted)| (path.clone(), LeftFile { is_adjusted, ..LeftFile::default() }));
        let mut sources = Sources { copies: self.changed_copies.clone(), files: files.collect() };
        for item in self.entries.iter().map(|entry| &entry.effect.item) {
            match (item, item.path().and_then(|path| sources.files.get_mut(path))) {
                (Item::Copy { .. }, _) => sources.copies.extend([item.clone()]),
                (Item::Leftovers(path), _) => sources.copies.extend([Item::Copy { path: path.clone(), is_tree: true }]),
                (Item::Mode(_), Some(file)) => file.has_named[0] = true,
                (Item::Owner { user, group, .. }, Some(file)) => {
                    file.has_named[1] |= user.is_some();
                    file.has_named[2] |= group.is_some();
                }
                _ => {}
            }
        }
        Handover::plan(machine, steps, &sources)
    }
}

impl Shared {
    /// Counts the entries of `write_files` as done whose files a copy has written in the same way.
    pub(in crate::apply) fn carry_copied_files(&self, handover: &Handover, carried: &mut Vec<Done>) {
        let written = handover.continued.iter().filter(|file| file.is_done);
        let ids: BTreeSet<&str> = written.clone().map(|file| file.step.id.as_str()).collect();
        carried.retain(|done| !ids.contains(done.id.as_str()));
        carried.extend(written.map(|file| Done {
            id: file.step.id.to_string(),
            hash: file.step.hash.to_string(),
            boot: self.boot_id.clone(),
            carried: true,
            memo: StepDetails { adjusted: file.is_adjusted, ..StepDetails::default() },
            ..Done::default()
        }));
    }

    /// Runs before the removals and the steps. At any time, the list has an item for each record of a file.
    pub(in crate::apply) fn hand_over(&self, steps: &[Step]) -> Result<(), StepError> {
        let mut list = List::read(&self.folder).map_err(StepError::Journal)?;
        let mut handover = list.handover(&self.machine, steps)?;
        if !handover.continued.is_empty() {
            // The next document may come before their steps have run.
            let entries = handover.continued.iter().map(|file| {
                let effect =
                    Effect { item: Item::File(file.path.clone()), step: file.step.id.to_string(), value: None };
                Entry::due(effect, list.origins.recipes.get(&file.path).cloned())
            });
            let entries = entries.collect();
            list.add_all(entries);
            list.write(&self.folder).map_err(StepError::Journal)?;
        }
        handover.write_new_records()?;

        if !handover.taken.is_empty() {
            list.entries.retain(|entry| match &entry.effect.item {
                Item::File(path) | Item::Addition { path, .. } | Item::Mode(path) | Item::Owner { path, .. } => {
                    !handover.taken.contains(path)
                }
                _ => true,
            });
            list.handed_over.retain(|path, _| !handover.taken.contains(path));
            list.write(&self.folder).map_err(StepError::Journal)?;
        }
        handover.remove_former_records()?;

        for entry in list.left(steps).iter().filter(|entry| entry.reason.as_deref() == Some(NOT_PRUNED)) {
            if entry.effect.item.is_copy() {
                removal::keep(&self.undoer(steps), &entry.effect.item)?;
            }
        }
        Ok(())
    }
}
