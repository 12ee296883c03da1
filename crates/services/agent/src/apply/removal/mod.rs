//! Undoes what has left the document, and lists what is kept.
//!
//! An item is put on the list before the journal forgets its step, and leaves the list after it was undone. So a run that is
//! killed at any point is continued by the next one.

mod copies;
mod generated;
mod handover;
mod leaving;
mod list;
mod mounts;
mod prediction;
mod reloads;
mod shared;
mod units;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use muster_api::{Kept, KeptAction, KeptRequest, StepOutcome};
use muster_cloudinit::{AccountField, Effect, Item, Step};

pub(crate) use generated::Generated;
pub(super) use handover::{Handover, take_over};
use list::Entry;
pub(super) use list::{List, Transition, removal};
pub(super) use reloads::Attempt;

use super::progress::{Failure, milliseconds};
use super::request::blocking;
use super::step_runner::{Stop, Worker};
use super::steps::StepError;
use super::steps::kinds::copy::{self, departure::Extent};
use super::steps::kinds::paths::lines::LineFiles;
use super::steps::undo::takeover::{Occasion, spared};
use super::steps::undo::{Assessment, Undoer};
use super::{Applier, ApplyRefusal, Shared};

const SHARED: &str = "other nodes may use it on a shared file system";
const READ_ONLY: &str = "its file system is read-only";

/// Why an item is to be undone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    LeftDocument,
    /// No node wants it any more.
    LeftCluster,
    NamedByUser,
}

/// What has become of an entry that was to be undone.
#[derive(Debug, Clone, Copy)]
struct Outcome {
    /// Why it is kept.
    reason: Option<&'static str>,
    has_changed: bool,
    is_shared: bool,
}

/// When an item is undone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// No other failure keeps access from ending.
    Access,
    /// A new program may need the port of an old one, and a reload must not see the old files.
    BeforeSteps,
    /// A unit of the host starts again only with the files that it had, and ports open only after their units have stopped.
    AfterFiles,
    /// A file becomes readable only when it has its new content.
    AfterSteps,
}

impl Stage {
    fn of(item: &Item) -> Self {
        match item {
            Item::Setting { field: AccountField::PrimaryGroup | AccountField::Password, .. }
            | Item::FirstPassword { .. } => Self::Access,
            Item::Mode(_) | Item::Owner { .. } | Item::KeysFile(_) | Item::Attribute { .. } => Self::AfterSteps,
            Item::UnitState(_) => Self::AfterFiles,
            _ if item.is_port_filter() => Self::AfterFiles,
            _ if item.is_list_of_rights() => Self::Access,
            _ => Self::BeforeSteps,
        }
    }

    /// Software and folders stay until the steps have installed their successors, unless they are in their way, or on one of
    /// the `mounts` that leave.
    fn of_folder(folder: &str, wanted: &BTreeSet<Item>, mounts: &BTreeSet<Item>) -> Self {
        let folder = Path::new(folder);
        let overlaps = |wanted: &Item| match wanted {
            Item::Software { folder: other, .. } | Item::Copy { path: other, .. } => {
                folder.starts_with(other) || Path::new(other).starts_with(folder)
            }
            Item::File(other) | Item::Link(other) => folder.starts_with(other),
            _ => false,
        };
        let contains_it = |left: &Item| matches!(left, Item::Mount(point) if folder.starts_with(point));
        if wanted.iter().any(overlaps) || mounts.iter().any(contains_it) { Self::BeforeSteps } else { Self::AfterSteps }
    }
}

impl List {
    /// The entries that are to be undone in a stage, in their order.
    fn due_in(&self, stage: Stage, steps: &[Step]) -> Vec<Entry> {
        let mut left = self.left(steps);
        let wanted = LazyCell::new(|| self.wanted(steps));
        let mounts = left.iter().map(|entry| &entry.effect.item).filter(|item| matches!(item, Item::Mount(_)));
        let mounts: BTreeSet<Item> = mounts.cloned().collect();
        left.retain(|entry| {
            let item = &entry.effect.item;
            // Somebody may have restricted a mount to rescue its data.
            let is_approved = !matches!(item, Item::MountFlags(_)) || self.origins.approved.contains(&item.to_string());
            let own_stage = match item {
                Item::Software { folder, .. } | Item::Folder(folder) => Stage::of_folder(folder, &wanted, &mounts),
                item => Stage::of(item),
            };
            entry.reason.is_none() && own_stage == stage && is_approved
        });
        left
    }

    /// The driver of edits, reverts and hosts that leave. `report` gets the result of each entry that is due in this stage,
    /// and returns whether to go on.
    async fn undo_stage(
        &mut self,
        undoer: &Undoer<'_>,
        stage: Stage,
        mut report: impl FnMut(&Entry, Result<bool, StepError>) -> bool,
    ) {
        let due = self.due_in(stage, undoer.wanted);
        let go_together = |one: &Entry, other: &Entry| {
            are_lines_of_one_file(one, other) || is_repeatable(one) && is_repeatable(other)
        };
        for mut batch in due.chunk_by(go_together) {
            while let Some(first) = batch.first() {
                let results = self.undo_together(undoer, batch, Cause::LeftDocument).await;
                // The other lines of a file would fail in the same way.
                let count = results.as_ref().ok().filter(|_| is_repeatable(first)).map_or(batch.len(), Vec::len);
                let mut goes_on = true;
                for (entry, result) in batch.iter().zip(results.unwrap_or_else(|error| vec![Err(error)])) {
                    goes_on &= report(entry, result);
                }
                if !goes_on {
                    return;
                }
                batch = &batch[count..];
            }
        }
    }

    /// Undoes an entry if that is allowed, and stores the result. Returns whether the node has changed.
    async fn undo(&mut self, undoer: &Undoer<'_>, entry: &Entry, cause: Cause) -> Result<bool, StepError> {
        self.undo_together(undoer, std::slice::from_ref(entry), cause).await?.pop().unwrap_or(Ok(false))
    }

    /// The same for several entries, up to the first that fails. The list is written once for all of them, as is a file
    /// of lines.
    async fn undo_together(
        &mut self,
        undoer: &Undoer<'_>,
        entries: &[Entry],
        cause: Cause,
    ) -> Result<Vec<Result<bool, StepError>>, StepError> {
        let mut files = LineFiles::default();
        let mut outcomes = Vec::new();
        let mut failure = None;
        for entry in entries {
            match self.take_back(undoer, entry, cause, &mut files).await {
                Ok(outcome) => outcomes.push(outcome),
                Err(error) => {
                    failure = Some(error);
                    break;
                }
            }
        }
        if let Err(error) = files.write(undoer).await {
            if !is_read_only(&error) {
                return Err(error);
            }
            for outcome in outcomes.iter_mut().flatten().filter(|outcome| outcome.has_changed) {
                (outcome.reason, outcome.has_changed) = (Some(READ_ONLY), false);
            }
        }

        let decided: BTreeMap<&Item, (&Entry, Outcome)> = entries
            .iter()
            .zip(&outcomes)
            .filter_map(|(entry, outcome)| Some((&entry.effect.item, (entry, (*outcome)?))))
            .collect();
        let changes = outcomes.iter().map(|outcome| Ok(outcome.is_some_and(|outcome| outcome.has_changed)));
        let results = changes.chain(failure.map(Err)).collect();
        if decided.is_empty() {
            return Ok(results);
        }
        self.entries.retain_mut(|known| {
            let Some((_, outcome)) = decided.get(&known.effect.item) else { return true };
            known.reason = outcome.reason.map(str::to_owned);
            known.is_shared = outcome.is_shared;
            outcome.reason.is_some()
        });
        for (entry, _) in decided.values() {
            self.keep_own_group(&entry.effect, entry.recipe.clone());
        }
        self.write(undoer.folder).map_err(StepError::Journal)?;
        for (item, (entry, outcome)) in decided {
            if outcome.reason.is_none() {
                entry.undoer(undoer).forget(item).await?;
            }
        }
        undoer.trim_copies();
        Ok(results)
    }

    /// Lines change only in `files`. `None` if the entry stays as it is.
    async fn take_back(
        &mut self,
        undoer: &Undoer<'_>,
        entry: &Entry,
        cause: Cause,
        files: &mut LineFiles,
    ) -> Result<Option<Outcome>, StepError> {
        let undoer = &entry.undoer(undoer);
        undoer.require_record_of_rights(&entry.effect.item)?;
        let assessment = undoer.assess_with(&entry.effect, files);
        // It may look edited until a host that has written it later has undone its version.
        let is_shared = cause != Cause::NamedByUser && undoer.is_shared(&entry.effect.item);
        if cause == Cause::NamedByUser && entry.is_for_data {
            undoer.save_for_good(&entry.effect.item)?;
        }
        if let Item::Unit(name) = &entry.effect.item {
            self.note_left_unit(undoer, name)?;
        }
        let (reason, has_changed) = match assessment {
            Ok(Assessment::Gone) => (None, false),
            Ok(Assessment::WithFolder) => return Ok(None),
            Ok(Assessment::OnRequest(reason)) if cause != Cause::NamedByUser => (Some(reason), false),
            Ok(Assessment::Shared) if cause == Cause::LeftDocument => (Some(SHARED), false),
            Ok(Assessment::Stays(reason)) => (Some(reason), false),
            Ok(_) if cause == Cause::NamedByUser && entry.effect.item.is_copy() => {
                (copy::removal::remove(undoer, &entry.effect.item, Extent::All).await?, true)
            }
            Ok(Assessment::Undo(_) | Assessment::TakeOut(_) | Assessment::OnRequest(_) | Assessment::Shared) => {
                match undoer.undo_with(&entry.effect, files).await {
                    Err(error) if is_read_only(&error) && entry.effect.item.path().is_some() => {
                        (Some(READ_ONLY), false)
                    }
                    undone => (undone?, true),
                }
            }
            // A user may have put a link or a folder in its place.
            Err(_) if entry.effect.item.path().is_some() => (Some("it could not be read"), false),
            Err(error) => return Err(error),
        };
        Ok(Some(Outcome { reason, has_changed, is_shared }))
    }

    /// An account that has lost its primary group may have got one of its own, which stays if the setting returns.
    pub(super) fn keep_own_group(&mut self, undone: &Effect, recipe: Option<String>) {
        let Item::Setting { user, field: AccountField::PrimaryGroup } = &undone.item else { return };
        let item = Item::Creation { user: user.clone(), uid: None, others: String::new() };
        let effect = Effect { item, step: undone.step.clone(), value: None };
        self.add(Entry::kept_for("files may belong to its group", effect, recipe));
    }

    /// The homes that are kept, and whether the effects of commands are.
    pub(super) fn lasting(&self) -> (Vec<&str>, bool) {
        let mut effects = self.entries.iter().map(|entry| &entry.effect);
        let homes = effects.clone().filter_map(|effect| match &effect.item {
            Item::Home(path) => Some(path.as_str()),
            _ => None,
        });
        (homes.collect(), effects.any(|effect| effect.item.is_command()))
    }
}

fn are_lines_of_one_file(one: &Entry, other: &Entry) -> bool {
    matches!((&one.effect.item, &other.effect.item), (Item::Line { path, .. }, Item::Line { path: same, .. }) if path == same)
}

/// Whether it may be undone again after a kill, so that the list need not be stored after each such item.
fn is_repeatable(entry: &Entry) -> bool {
    matches!(
        entry.effect.item,
        Item::File(_)
            | Item::Mode(_)
            | Item::Owner { .. }
            | Item::Copy { .. }
            | Item::Link(_)
            | Item::Folder(_)
            | Item::Attribute { .. }
            | Item::User(_)
            | Item::Group(_)
            | Item::Home(_)
            | Item::KeysFile(_)
    )
}

fn is_read_only(error: &StepError) -> bool {
    matches!(error, StepError::Write { source, .. } if source.kind() == std::io::ErrorKind::ReadOnlyFilesystem)
}

impl Shared {
    pub(super) fn undoer<'a>(&'a self, wanted: &'a [Step]) -> Undoer<'a> {
        Undoer { machine: &self.machine, folder: &self.folder, wanted, occasion: Occasion::Edit }
    }

    /// Examines the kept items again, for the node's status. May block.
    pub(super) fn refresh_kept(&self) {
        let Some(run) = self.lock().run.clone() else { return };
        let mut list = match List::read(&self.folder) {
            Ok(list) => list,
            Err(error) => return tracing::error!(%error, "cannot read the list of kept items"),
        };
        for entry in &mut list.entries {
            entry.reason.get_or_insert_with(|| "its removal has not succeeded yet".to_owned());
        }
        let (_, mut kept) = list.predict(&self.undoer(run.steps()));
        match spared::kept(&self.machine) {
            Ok(accounts) => kept.extend(accounts),
            Err(error) => tracing::error!(error = error.one_line(), "cannot list the accounts that have kept access"),
        }
        let mut state = self.lock();
        state.kept = kept;
        state.is_protected = List::exists(&self.folder).then_some(list.origins.is_protected);
    }
}

impl Worker {
    pub(super) async fn hand_over_files(&self) -> Result<(), Stop> {
        let run = Arc::clone(&self.run);
        let result = self.shared.on_thread(move |shared| Ok(shared.hand_over(run.steps()))).await;
        result.map_err(StepError::Journal).flatten().map_err(|error| self.fail_removal("list", &error))
    }

    /// Each item that is undone is reported as a step. The first failure ends the stage, since a command or unit that is
    /// still there may need the files which would follow. Only access ends regardless.
    pub(super) async fn undo_removed(&self, stage: Stage) -> Result<(), Stop> {
        let undoer = self.shared.undoer(&self.document.steps);
        let mut list = self.list()?;
        let mut result = Ok(());
        let mut begun = Instant::now();
        let report = |entry: &Entry, undone: Result<bool, StepError>| {
            let item = entry.effect.item.to_string();
            match undone {
                Ok(true) => {
                    self.run.ended(self.start_removal(&item), StepOutcome::Done, milliseconds(begun.elapsed()), None);
                }
                Ok(false) => {}
                Err(error) => result = Err(self.fail_removal(&item, &error)),
            }
            begun = Instant::now();
            if self.run.replaced().is_cancelled() {
                result = Err(Stop);
                return false;
            }
            result.is_ok() || stage == Stage::Access
        };
        list.undo_stage(&undoer, stage, report).await;
        result
    }

    /// Makes the software notice the files that were undone, and then gives the host's units their former state.
    pub(super) async fn reload_for_removals(&self, attempt: Attempt) -> Result<(), Stop> {
        let undoer = self.shared.undoer(&self.document.steps);
        let mut list = self.list()?;
        for due in list.due_reloads(&undoer) {
            let item = due.item().to_string();
            if let Some(step) = due.successor(undoer.wanted).filter(|_| attempt == Attempt::First) {
                let marked = self.shared.journal(|journal| journal.due(step.id.as_str()));
                marked.map_err(|error| self.fail_removal(&item, &StepError::Journal(error)))?;
                list.finish_reload(&due, None);
                continue;
            }
            let begun = Instant::now();
            match list.run_reload(&undoer, &due, attempt).await.map_err(|error| self.fail_removal(&item, &error))? {
                None => {
                    self.run.ended(self.start_removal(&item), StepOutcome::Done, milliseconds(begun.elapsed()), None);
                }
                Some(cause) if attempt == Attempt::Last => {
                    self.run.warn(format!("{} ran once more without its files, and {cause}", due.step));
                }
                Some(_) => {}
            }
        }
        list.write(undoer.folder).map_err(|error| self.fail_removal("list", &StepError::Journal(error)))?;
        self.undo_removed(Stage::AfterFiles).await
    }

    fn list(&self) -> Result<List, Stop> {
        let list = List::read(&self.shared.folder);
        let list = list.map_err(|error| self.fail_removal("list", &StepError::Journal(error)))?;
        if list.lacks_origins() {
            self.require_known_access()?;
        }
        Ok(list)
    }

    /// Whether an `undo` has still to run. It would then take back the work of a new command.
    pub(super) fn has_due_undo(&self) -> bool {
        let Ok(list) = List::read(&self.shared.folder) else { return true };
        list.left(&self.document.steps).iter().any(|entry| entry.reason.is_none() && entry.effect.has_undo())
    }

    /// After a complete run, drops the entries that the document has brought back, and those that no longer exist.
    pub(super) fn tidy_removed(&self) -> std::io::Result<()> {
        let undoer = self.shared.undoer(&self.document.steps);
        let mut list = List::read(undoer.folder)?;
        let wanted = list.wanted(undoer.wanted);
        let mut gone = Vec::new();
        let mut files = LineFiles::default();
        list.entries.retain(|entry| match &entry.effect.item {
            // Each document adds it again.
            Item::MountFlags(_) => false,
            // Its record is dropped only when it is undone.
            item @ Item::UnitState(_) => !wanted.contains(item),
            item if wanted.contains(item) => false,
            item => {
                let is_gone =
                    matches!(entry.undoer(&undoer).assess_with(&entry.effect, &mut files), Ok(Assessment::Gone));
                gone.extend(is_gone.then(|| item.clone()));
                !is_gone
            }
        });
        // The mode and the owner of a folder are gone only after the folder.
        for item in gone.iter().filter(|item| matches!(item, Item::Attribute { .. })) {
            undoer.drop_record(item).map_err(std::io::Error::other)?;
        }
        list.write(undoer.folder)
    }

    fn start_removal(&self, item: &str) -> usize {
        let index = self.run.add(&format!("remove[{item}]"));
        self.run.started(index);
        index
    }

    fn fail_removal(&self, item: &str, error: &StepError) -> Stop {
        let message = format!("{}; `muster node kept forget` gives up a removal", error.one_line());
        self.run.failed(self.start_removal(item), 0, Failure { exit_code: None, message, last_lines: Vec::new() });
        Stop
    }
}

impl Applier {
    /// What has left the document and is still on the node, as last examined.
    pub fn kept(&self) -> Vec<Kept> {
        self.shared.lock().kept.clone()
    }

    pub fn is_protected(&self) -> Option<bool> {
        self.shared.lock().is_protected
    }

    /// Returns those of the named items that are still kept.
    pub async fn change_kept(&self, request: KeptRequest) -> Result<Vec<Kept>, ApplyRefusal> {
        let _turn = self.shared.orders.lock().await;
        self.check_generation(request.generation)?;
        if self.is_busy() {
            return Err(ApplyRefusal::Busy { step: "a step".to_owned() });
        }
        let Some(run) = self.shared.lock().run.clone() else { return Ok(Vec::new()) };

        let undoer = self.shared.undoer(run.steps());
        let mut list = List::read(undoer.folder).map_err(ApplyRefusal::Journal)?;
        let mut failure = None;
        for entry in
            list.left(run.steps()).iter().filter(|entry| request.items.contains(&entry.effect.item.to_string()))
        {
            if request.action == KeptAction::Forget {
                list.remove(&entry.effect.item);
                undoer
                    .drop_record(&entry.effect.item)
                    .map_err(|error| ApplyRefusal::Journal(std::io::Error::other(error)))?;
                if let Some(path) = entry.effect.item.path() {
                    list.stop_watching(path);
                }
            } else if let Err(error) = list.undo(&undoer, entry, Cause::NamedByUser).await {
                failure = Some(entry.kept(&error.one_line()));
                break;
            }
        }
        let is_forgotten =
            |user: &str| request.action == KeptAction::Forget && request.items.contains(&spared::item(user));
        spared::forget(undoer.machine, is_forgotten)
            .map_err(|error| ApplyRefusal::Journal(std::io::Error::other(error)))?;
        list.run_reloads(&undoer).await.map_err(|error| ApplyRefusal::Journal(std::io::Error::other(error)))?;
        // They would be reported with the next step.
        self.shared.machine.take_warnings();

        let shared = Arc::clone(&self.shared);
        blocking(move || shared.refresh_kept()).await?;
        let named = self.kept().into_iter().filter(|kept| request.items.contains(&kept.item));
        Ok(named.map(|kept| failure.take_if(|failed| failed.item == kept.item).unwrap_or(kept)).collect())
    }
}
