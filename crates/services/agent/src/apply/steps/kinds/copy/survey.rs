//! Compares a copy with the node, and decides what each entry needs. An unchanged file is not read.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::fs::Metadata;
use std::io;
use std::path::{Path, PathBuf};

use muster_cloudinit::Copied;

use super::claims::{self, Wanted};
use super::record::{Entry, Kind, Origin, Recorded, Stamp, Standing, access_of, look};
use crate::apply::steps::files::{self, Access, Ids, resolve_path};
use crate::apply::steps::kinds::software::installed::Name;
use crate::apply::steps::safe_path::{Folder, SafePath};
use crate::apply::steps::undo::takeover::SetAside;
use crate::apply::steps::undo::{Ledger, SharedFolders};
use crate::apply::steps::{Machine, StepError};

/// Stands for an account that does not exist yet. No file has this id.
const NO_ACCOUNT: u32 = u32::MAX;

pub(in crate::apply) struct Survey {
    pub(super) recorded: Recorded,
    /// For the entries that differ on the node or in the record, each folder before its content.
    pub(super) tasks: Vec<Task>,
    /// The recorded entries that the step no longer has.
    pub(super) unwanted: Vec<Name>,
    /// `None` if the step names no owner.
    pub(super) ids: Option<Ids>,
    /// Why the step would fail.
    pub(super) obstacles: Vec<StepError>,
}

pub(super) struct Task {
    pub(super) name: Name,
    /// What the record has afterwards.
    pub(super) entry: Entry,
    pub(super) action: Action,
    /// The mode and the owner that it gets.
    pub(super) access: (u32, Ids),
    /// The size of what is there now.
    pub(super) found_bytes: u64,
    /// Whether the host has had what is there now, so that it has to return one day.
    pub(super) is_of_host: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Nothing,
    Create,
    Replace,
    /// Somebody has changed what the cluster had written.
    ReplaceEdited,
    SetAccess,
}

/// Which changes by others stay, as long as the step declares the same for the entry as before.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tolerance {
    Nothing,
    /// Those by commands of the document.
    Commands,
    /// Also edits. Missing files return, and so do empty ones, which a power failure may have left.
    Edits,
}

struct Surveyor<'a> {
    recorded: &'a Recorded,
    tolerance: Tolerance,
    ids: Option<Ids>,
    /// Of the agent.
    own_ids: Ids,
    default: [u32; 3],
    is_existing_host: bool,
    shared: SharedFolders,
    /// Read when the first file is missing.
    set_aside: OnceCell<SetAside>,
    /// Nothing below these is looked at: a link may be in their place.
    missing_folders: BTreeSet<PathBuf>,
}

impl Survey {
    pub(super) fn new(machine: &Machine, copy: &Copied, tolerance: Tolerance) -> Result<Self, StepError> {
        let wanted = claims::entries(machine, copy)?;
        let recorded = Recorded::read(machine, &copy.item())?;
        let mut obstacles = Vec::new();
        let ids = copy.owner.as_ref().map(|owner| {
            files::ids(machine, owner).unwrap_or_else(|error| {
                obstacles.push(error);
                Ids { user: Some(NO_ACCOUNT), group: None }
            })
        });

        let mut surveyor = Surveyor::new(&recorded, tolerance, ids);
        if let Some(above) = recorded.place.path.parent()
            && let Err(error) = Folder::find(above)
        {
            obstacles.push(error);
            surveyor.missing_folders.insert(above.to_owned());
        }
        let mut tasks = Vec::new();
        for one in &wanted {
            let task = surveyor.task(one).unwrap_or_else(|error| {
                obstacles.push(error);
                surveyor.creation(one, None)
            });
            if task.action == Action::Create && task.entry.is_folder() {
                surveyor.missing_folders.insert(recorded.path(&task.name));
            }
            if task.action != Action::Nothing || recorded.record.entries.get(&task.name) != Some(&task.entry) {
                tasks.push(task);
            }
        }

        // Both are sorted.
        let is_wanted = |name: &Name| wanted.binary_search_by(|one| one.name.cmp(name)).is_ok();
        let known = recorded.record.entries.iter().filter(|(name, entry)| entry.is_of_step() && !is_wanted(name));
        let unwanted = known.map(|(name, _)| name.clone()).collect();
        Ok(Self { recorded, tasks, unwanted, ids, obstacles })
    }

    pub(super) fn changes(&self) -> impl Iterator<Item = &Task> + Clone {
        self.tasks.iter().filter(|task| task.action != Action::Nothing)
    }

    pub(in crate::apply) fn has_changes(&self) -> bool {
        self.changes().next().is_some()
    }

    /// The files and links that change, as documents name them. No watcher depends on a folder.
    pub(in crate::apply) fn changed_paths(&self) -> Vec<PathBuf> {
        let changed = self.changes().filter(|task| !task.entry.is_folder());
        changed.map(|task| self.recorded.named_path(&task.name)).collect()
    }
}

impl<'a> Surveyor<'a> {
    fn new(recorded: &'a Recorded, tolerance: Tolerance, ids: Option<Ids>) -> Self {
        let (mode, own) = Access::public().default;
        Self {
            recorded,
            tolerance,
            ids,
            own_ids: Ids::own(),
            default: [mode, own.user.unwrap_or(0), own.group.unwrap_or(0)],
            is_existing_host: Ledger::of(&recorded.machine).is_some(),
            shared: Ledger::on(&recorded.machine).shared_folders(),
            set_aside: OnceCell::new(),
            missing_folders: BTreeSet::new(),
        }
    }

    fn task(&mut self, wanted: &Wanted) -> Result<Task, StepError> {
        let recorded = self.recorded;
        let mut path = recorded.path(&wanted.name);
        let is_reachable = path.parent().is_none_or(|folder| !self.missing_folders.contains(folder));
        let mut found = if is_reachable { look(&path)? } else { None };
        let known = recorded.record.entries.get(&wanted.name);
        let is_link_of_others = found.as_ref().is_some_and(Metadata::is_symlink)
            && !known.is_some_and(|known| matches!(known.kind, Kind::Link(_)));

        let mut target = None;
        if is_link_of_others && matches!(wanted.kind, Kind::File(_)) {
            path = resolve_path(&recorded.machine, path)?;
            found = look(&path)?;
            target = Some(Name::of(&path));
        }
        let known = known.filter(|known| known.target == target && known.is_folder() == (wanted.kind == Kind::Folder));
        let mut task = self.creation(wanted, target);
        if let Some(known) = known.filter(|known| self.tolerates(known, &task.entry, found.as_ref())) {
            let standing = if known.is_of_step() { known.standing } else { Standing::Wanted };
            return Ok(Task { entry: Entry { standing, ..known.clone() }, action: Action::Nothing, ..task });
        }
        let Some(found) = found else {
            let set_aside = self.set_aside.get_or_init(|| SetAside::read(&recorded.machine).unwrap_or_default());
            if let Some(former) = set_aside.last_access(&path).filter(|_| matches!(wanted.kind, Kind::File(_))) {
                task.access = self.access(&task.entry, None, former);
            }
            return Ok(task);
        };

        if wanted.kind == Kind::Folder {
            // A link to a folder can take the place of that folder.
            if !(found.is_dir() || is_link_of_others && Folder::find(&path)?.is_some()) {
                return Err(StepError::read(&path)(io::ErrorKind::NotADirectory.into()));
            }
            task.entry.origin = known.map_or(Origin::OfOthers, |known| known.origin.clone());
            task.action = Action::Nothing;
        } else if found.is_dir() {
            return Err(StepError::Folder { path });
        } else if found.is_file() || found.is_symlink() {
            self.compare(&mut task, known, &path, &found)?;
        } else {
            return Err(StepError::Special { path });
        }
        Ok(task)
    }

    /// The task for a path where nothing is.
    fn creation(&self, wanted: &Wanted, target: Option<Name>) -> Task {
        let Ids { user, group } = self.ids.filter(|_| wanted.kind != Kind::Folder).unwrap_or(Ids::UNCHANGED);
        let entry = Entry { named: [wanted.mode, user, group], target, ..Entry::new(wanted.kind.clone(), Origin::New) };
        let access = (wanted.mode.unwrap_or(self.default[0]), self.ids.unwrap_or(self.own_ids));
        Task { name: wanted.name.clone(), entry, action: Action::Create, access, found_bytes: 0, is_of_host: false }
    }

    fn tolerates(&self, known: &Entry, new: &Entry, found: Option<&Metadata>) -> bool {
        let is_tolerated = match known.standing {
            Standing::Adjusted => self.tolerance != Tolerance::Nothing,
            Standing::Wanted | Standing::Left | Standing::Kept => {
                self.tolerance == Tolerance::Edits && found.is_some_and(|found| found.len() > 0)
            }
        };
        is_tolerated && known.kind == new.kind && known.named == new.named
    }

    /// For a file or link whose path has a file or link.
    fn compare(
        &mut self,
        task: &mut Task,
        known: Option<&Entry>,
        path: &Path,
        found: &Metadata,
    ) -> Result<(), StepError> {
        let is_intact = known.map_or(Ok(false), |known| known.is_intact(path, found))?;
        let is_same = match known {
            Some(known) if is_intact || known.kind == task.entry.kind => is_intact && known.kind == task.entry.kind,
            _ => task.entry.kind.is_at(path, found)?,
        };
        // Whoever has planted a file must not decide who can read the new one.
        let is_planted =
            found.is_file() && !is_intact && SafePath::find(path)?.is_some_and(|spot| spot.is_untrusted(found));
        let is_file = matches!(task.entry.kind, Kind::File(_));
        if is_file && found.is_file() && !is_planted {
            task.access = self.access(&task.entry, known, access_of(found));
        }

        let (mode, ids) = task.access;
        task.action = match is_same {
            true if !is_file || mode == access_of(found)[0] && ids.are(found) => Action::Nothing,
            true if !is_planted => Action::SetAccess,
            false if known.is_some() && !is_intact => Action::ReplaceEdited,
            _ => Action::Replace,
        };
        task.found_bytes = found.len();
        task.entry.stamp = (is_file && task.action == Action::Nothing).then(|| Stamp::of(found));
        match known {
            Some(known) => {
                task.entry.origin.clone_from(&known.origin);
                task.entry.had_version = known.had_version || known.kind != task.entry.kind && known.is_taken_over();
            }
            None if is_same && self.shared.contain(path) => task.entry.origin = Origin::OfOthers,
            None => task.is_of_host = true,
        }
        Ok(())
    }

    /// What the step does not name stays as it is on an existing host. What it no longer names is taken back.
    fn access(&self, new: &Entry, known: Option<&Entry>, found: [u32; 3]) -> (u32, Ids) {
        let value = |at: usize| {
            let was_named = known.is_some_and(|known| known.named[at] == Some(found[at]));
            let original = known.and_then(Entry::original).filter(|it| matches!(it.kind, Kind::File(_)));
            match new.named[at] {
                Some(named) => named,
                None if !self.is_existing_host && (was_named || at == 0 || self.ids.is_none()) => self.default[at],
                None if was_named => original.map_or(self.default[at], |original| original.access[at]),
                None => found[at],
            }
        };
        (value(0), Ids { user: Some(value(1)), group: Some(value(2)) })
    }
}
