//! Runs a reload once more when its files have been deleted or restored, although it has left the document with them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use muster_api::{Kept, Origins, Removal};
use muster_cloudinit::migrations::only_starts_software;
use muster_cloudinit::{Effect, Item, Reaction, Step, StepKind, Watcher, only_reloads};
use muster_types::Redacted;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::list::{Entry, List, Transition};
use crate::apply::journal::StepDetails;
use crate::apply::steps::kinds::{copy, reload, unit};
use crate::apply::steps::undo::{Ledger, Undoer};
use crate::apply::steps::{Machine, StepError, digest_of, holds};
use crate::apply::subprocess;

/// A reload may wait for a service that has left.
const TIMEOUT: Duration = Duration::from_mins(2);

/// The part of the list that concerns reloads. Later versions must be able to read it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Reloads {
    waiting: Vec<Waiting>,
    /// The ids of the current reloads and units that have ever run. The journal forgets that whenever one is due.
    have_run: BTreeSet<String>,
    /// The cluster's units that have left while reloads were waiting.
    left_units: BTreeSet<String>,
}

/// A step that has watched files, and waits until they are undone.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Waiting {
    pub(super) step: String,
    recipe: Option<String>,
    reaction: Reaction,
    /// Each path with the digest that it had when it left.
    files: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::apply) enum Attempt {
    /// Before the commands, which may need a port that it frees. If it fails, it stays due.
    First,
    /// After the steps, which may have started its service.
    Last,
}

impl Waiting {
    /// The step of the document that takes its place.
    pub(super) fn successor<'a>(&self, steps: &'a [Step]) -> Option<&'a Step> {
        steps.iter().find(|step| {
            step.id.as_str() == self.step
                || match (step.kind.watcher().and_then(|watcher| watcher.on_removal), &self.reaction) {
                    (Some(Reaction::Unit { name, .. }), Reaction::Unit { name: former, .. }) => name == *former,
                    (reaction, former) => reaction.as_ref() == Some(former),
                }
        })
    }

    /// Other commands may have lasting effects, which stay listed as kept.
    fn leaves_nothing(&self) -> bool {
        matches!(&self.reaction, Reaction::Command(text) if only_reloads(text.expose()))
    }

    /// The name that plans and lists give it.
    pub(super) fn item(&self) -> Item {
        Item::FailedReload(match &self.reaction {
            Reaction::Command(_) => self.step.clone(),
            Reaction::Unit { name, .. } => format!("reload[{name}]"),
        })
    }
}

impl List {
    /// Notes which of the old steps have to run when their files are undone. The entries of the transition must be there.
    pub(super) fn note_reloads(&mut self, transition: &Transition<'_>, old_origins: &Origins) {
        let new = &transition.new.steps;
        let ids: BTreeSet<&str> = new.iter().map(|step| step.id.as_str()).collect();
        let named =
            |watcher: Watcher| watcher.files.into_iter().chain(watcher.trees.into_iter().map(|tree| tree.named));
        let still_watched: BTreeSet<String> =
            new.iter().filter_map(|step| step.kind.watcher()).flat_map(named).collect();
        let leaving = self.pending_paths(new);
        for step in transition.old {
            let Some(Watcher { mut files, trees, on_removal, .. }) = step.kind.watcher() else { continue };
            let id = step.id.to_string();
            if transition.has_reached(step) {
                self.reloads.have_run.insert(id.clone());
            }
            let mut names = step.effects().into_iter().map(|effect| effect.item).chain([Item::Reload(id.clone())]);
            let recipe = names.find_map(|item| old_origins.recipes.get(&item.to_string())).cloned();
            // An `undo` says by itself how the step is taken back.
            if step.undo.is_some() || !self.reloads.have_run.contains(&id) {
                continue;
            }
            if !ids.contains(id.as_str()) {
                self.list_started(transition.machine, &id, recipe.as_ref());
            }

            let is_skipped = recipe.as_ref().is_some_and(|recipe| only_starts_software(recipe, &id))
                || prepares_leaving_units(step, &ids, transition.machine);
            let Some(reaction) = on_removal.filter(|_| !is_skipped) else { continue };
            if let Reaction::Unit { name, .. } = &reaction {
                files.extend(unit::removal::recorded_files(transition.machine, name));
            }
            let is_restored = |path: &String| self.origins.is_earlier && !is_at_or_below(path, &still_watched);
            files.retain(|path| leaving.contains(path) || is_restored(path));
            for watched in trees.iter().filter(|tree| leaving.contains(&tree.tree) || is_restored(&tree.named)) {
                let counts_edits = is_restored(&watched.named);
                // The removal reports a record that cannot be read.
                files.extend(
                    copy::departure::changing_file(transition.machine, new, watched, counts_edits, self.occasion())
                        .ok()
                        .flatten(),
                );
            }
            if let Some(cause) = reason_not_to_run(&id, &reaction, old_origins) {
                if !files.is_empty() {
                    self.list_failure(Item::FailedReload(id.clone()), &id, cause, recipe);
                }
                continue;
            }
            let mut files: BTreeMap<_, _> =
                files.into_iter().map(|path| (path.clone(), digest_of(transition.machine, &path))).collect();
            for earlier in self.reloads.waiting.extract_if(.., |waiting| waiting.step == id) {
                files.extend(earlier.files);
            }
            self.reloads.waiting.push(Waiting { step: id, recipe, reaction, files });
        }
        self.reloads.have_run.retain(|id| ids.contains(id.as_str()));
        self.drop_finished();
    }

    /// Muster cannot know whether anything else needs what a reload has started, so that is only listed.
    fn list_started(&mut self, machine: &Machine, id: &str, recipe: Option<&String>) {
        let units = reload::started_units(machine, id).into_iter().map(Item::Unit);
        for item in units.chain([Item::Processes(id.to_owned())]) {
            if !self.has(&item) {
                self.add(Entry::kept_for(
                    "a reload has started it",
                    Effect { item, step: id.to_owned(), value: None },
                    recipe.cloned(),
                ));
            }
        }
    }

    /// Is called before a unit is stopped, while the ledger still says whose it is.
    pub(super) fn note_left_unit(&mut self, undoer: &Undoer<'_>, name: &str) -> Result<(), StepError> {
        if self.reloads.waiting.is_empty() || !Ledger::on(undoer.machine).owns_unit(name)? {
            return Ok(());
        }
        self.reloads.left_units.insert(name.to_owned());
        self.write(undoer.folder).map_err(StepError::Journal)
    }

    /// The files that have left, and are not undone yet.
    fn pending_paths(&self, steps: &[Step]) -> BTreeSet<String> {
        let left = self.left(steps).into_iter().map(|entry| entry.effect.item);
        left.filter(|item| !matches!(item, Item::Mode(_) | Item::Owner { .. } | Item::Attribute { .. }))
            .filter_map(|item| item.path().map(str::to_owned))
            .collect()
    }

    /// The trees with entries that have left, and may not be undone yet.
    fn pending_trees(&self) -> BTreeSet<String> {
        let items = self.entries.iter().map(|entry| &entry.effect.item);
        items.filter(|item| item.is_copy()).filter_map(Item::path).map(str::to_owned).collect()
    }

    /// The reloads that are due, each with only its changed files. Forgets the files that are as they were.
    pub(super) fn due_reloads(&mut self, undoer: &Undoer<'_>) -> Vec<Waiting> {
        let pending = self.pending_paths(undoer.wanted);
        let trees = self.pending_trees();
        let mut due = Vec::new();
        for waiting in &mut self.reloads.waiting {
            let mut changed = waiting.clone();
            changed.files.retain(|path, digest| !pending.contains(path) && digest_of(undoer.machine, path) != *digest);
            waiting.files.retain(|path, _| {
                pending.contains(path) || changed.files.contains_key(path) || is_at_or_below(path, &trees)
            });
            due.extend(Some(changed).filter(|changed| !changed.files.is_empty()));
        }
        self.drop_finished();
        due
    }

    /// The entries of a plan for the reloads that would run after these removals. Updates what would be `kept`.
    pub(super) fn predict_reloads(
        &self,
        undoer: &Undoer<'_>,
        removals: &[Removal],
        kept: &mut Vec<Kept>,
    ) -> Vec<Removal> {
        let pending = self.pending_paths(undoer.wanted);
        let removed: BTreeSet<String> = removals.iter().filter_map(|removal| removal.path.clone()).collect();
        let removed_trees = &self.pending_trees() & &removed;
        let changes = |(path, digest): (&String, &String)| {
            if pending.contains(path) {
                return removed.contains(path);
            }
            let is_written =
                |step: &Step| step.file() == Some(path) && !holds(undoer.machine, &step.kind, &StepDetails::default());
            is_at_or_below(path, &removed_trees)
                || digest_of(undoer.machine, path) != *digest
                || undoer.wanted.iter().any(is_written)
        };
        let due = self
            .reloads
            .waiting
            .iter()
            .filter(|waiting| waiting.successor(undoer.wanted).is_none() && waiting.files.iter().any(changes));
        let entry = |waiting: &Waiting| {
            let effect = match &waiting.reaction {
                Reaction::Command(_) => "it runs once more, after its files are undone",
                Reaction::Unit { name, .. }
                    if Ledger::on(undoer.machine).owns_unit(name).unwrap_or(false)
                        && self.has(&Item::Unit(name.clone())) =>
                {
                    return None;
                }
                Reaction::Unit { reloaded, .. } if reloaded.is_empty() => {
                    "the unit restarts after its files are undone"
                }
                Reaction::Unit { .. } => "the unit is reloaded after its files are undone",
            };
            // A command may do anything without its file.
            let interrupts_work = !matches!(&waiting.reaction, Reaction::Unit { reloaded, .. } if !reloaded.is_empty());
            Some(Removal { interrupts_work, ..super::removal(&waiting.item(), effect) })
        };
        for waiting in due.clone().filter(|waiting| waiting.leaves_nothing()) {
            kept.retain(|kept| kept.item != waiting.item().to_string());
        }
        due.filter_map(entry).collect()
    }

    /// Returns the cause if it has failed. After the last attempt, that is listed as kept.
    pub(super) async fn run_reload(
        &mut self,
        undoer: &Undoer<'_>,
        due: &Waiting,
        attempt: Attempt,
    ) -> Result<Option<String>, StepError> {
        let machine = undoer.machine;
        let current = due.successor(undoer.wanted).and_then(|step| step.kind.watcher()?.on_removal);
        let result = match (&due.reaction, &current) {
            (_, Some(Reaction::Command(text))) | (Reaction::Command(text), _) => {
                let wanted = self.wanted(undoer.wanted);
                let left: Vec<&String> = self
                    .reloads
                    .left_units
                    .iter()
                    .filter(|name| !wanted.contains(&Item::Unit((*name).clone())))
                    .collect();
                let command = reload::script_command(machine, &undoer.folder.join("shell"), &due.step, text.expose())?;
                let blocked = unit::removal::block(machine, &left).await?;
                let result = subprocess::run_until(command, Instant::now() + TIMEOUT).await;
                unit::removal::unblock(machine, &blocked).await?;
                result
            }
            (Reaction::Unit { name, reloaded, before }, _) => {
                let scripts: Vec<String> = before.iter().map(|text| format!("(\n:\n{}\n)\n", text.expose())).collect();
                let script = format!("set -e\n{}", scripts.concat());
                let before = reload::script_command(machine, &undoer.folder.join("shell"), &due.step, &script)?;
                let before = subprocess::run_until(before, Instant::now() + TIMEOUT);
                let reloaded = reloaded.iter().cloned().collect();
                let reloads = due.files.keys().all(|path| is_at_or_below(path, &reloaded));
                unit::removal::refresh(machine, name, reloads, before).await
            }
        };
        if result.is_ok() || attempt == Attempt::Last {
            self.finish_reload(due, result.as_ref().err());
            self.write(undoer.folder).map_err(StepError::Journal)?;
        }
        Ok(result.err())
    }

    pub(super) fn finish_reload(&mut self, due: &Waiting, failure: Option<&String>) {
        if due.leaves_nothing() {
            self.remove(&Item::Reload(due.step.clone()));
        }
        self.remove(&due.item());
        if let Some(cause) = failure {
            // Its output may contain secrets.
            let cause = format!("it {}", cause.split(": ").next().unwrap_or(cause));
            self.list_failure(due.item(), &due.step, &cause, due.recipe.clone());
        }
        for waiting in self.reloads.waiting.iter_mut().filter(|waiting| waiting.step == due.step) {
            waiting.files.retain(|path, _| !due.files.contains_key(path));
        }
        self.drop_finished();
    }

    fn list_failure(&mut self, item: Item, step: &str, cause: &str, recipe: Option<String>) {
        self.remove(&Item::Reload(step.to_owned()));
        let effect = Effect { item, step: step.to_owned(), value: Some(Redacted::new(cause.to_owned())) };
        self.add(Entry::kept_for(cause, effect, recipe));
    }

    /// Outside of a run, for the files that have been undone.
    pub(super) async fn run_reloads(&mut self, undoer: &Undoer<'_>) -> Result<(), StepError> {
        for attempt in [Attempt::First, Attempt::Last] {
            for due in self.due_reloads(undoer) {
                self.run_reload(undoer, &due, attempt).await?;
            }
        }
        self.write(undoer.folder).map_err(StepError::Journal)
    }

    /// The file now belongs to the host.
    pub(super) fn stop_watching(&mut self, path: &str) {
        for waiting in &mut self.reloads.waiting {
            waiting.files.retain(|file, _| !Path::new(file).starts_with(path));
        }
        self.drop_finished();
    }

    fn drop_finished(&mut self) {
        self.reloads.waiting.retain(|waiting| !waiting.files.is_empty());
        if self.reloads.waiting.is_empty() {
            self.reloads.left_units.clear();
        }
    }
}

/// Whether it is a reload that has run before units of the cluster which leave with it, as a migration does. `ids` stay.
fn prepares_leaving_units(step: &Step, ids: &BTreeSet<&str>, machine: &Machine) -> bool {
    let StepKind::Reload(reload) = &step.kind else { return false };
    let leaves = |unit: &String| {
        !ids.contains(format!("units[{unit}]").as_str()) && Ledger::on(machine).owns_unit(unit).unwrap_or(false)
    };
    !ids.contains(step.id.as_str()) && !reload.precedes.is_empty() && reload.precedes.iter().all(leaves)
}

fn is_at_or_below(path: &str, folders: &BTreeSet<String>) -> bool {
    Path::new(path).ancestors().filter_map(Path::to_str).any(|above| folders.contains(above))
}

fn reason_not_to_run(id: &str, reaction: &Reaction, origins: &Origins) -> Option<&'static str> {
    let Reaction::Command(text) = reaction else { return None };
    match &origins.irreversible {
        Some(ids) => ids.contains(id).then_some("it has not run again, since it is irreversible"),
        None if only_reloads(text.expose()) => None,
        None => Some("it has not run again, since it is not recorded whether it is irreversible"),
    }
}
