//! Carries out the tasks of a survey. The record has each change before it is made.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use muster_cloudinit::Copied;

use super::record::{Kind, Origin, Recorded, Standing, access_of, look, top};
use super::survey::{Action, Survey, Task};
use super::writer::{self, Version, Writer};
use crate::apply::steps::StepError;
use crate::apply::steps::files::{Ids, make_folders};
use crate::apply::steps::safe_path::Folder;
use crate::apply::steps::undo::Ledger;
use crate::node::records;

impl Survey {
    /// Fails if the step could not be completed. Only discards damaged content.
    pub(super) fn require_means(&mut self) -> Result<(), StepError> {
        if !self.obstacles.is_empty() {
            return Err(self.obstacles.remove(0));
        }
        let recorded = &self.recorded;
        let store = &recorded.machine.content;
        let written = self.changes().filter(|task| task.action != Action::SetAccess);
        let mut lost = None;
        for task in written.clone() {
            if let Kind::File(content) = task.entry.kind
                && !store.has(content)
            {
                store.discard(content.hash).map_err(StepError::Journal)?;
                lost.get_or_insert_with(|| recorded.named_path(&task.name));
            }
        }
        if let Some(path) = lost {
            return Err(StepError::LostContent { path });
        }

        let saved = self.tasks.iter().filter(|task| task.is_of_host || task.action == Action::ReplaceEdited);
        writer::require_room(&recorded.backup_path(&top()), saved.map(|task| task.found_bytes).sum())?;
        // Each file exists twice for a moment.
        let growth: u64 = written.clone().map(|task| task.entry.kind.size().saturating_sub(task.found_bytes)).sum();
        let largest = written.map(|task| task.entry.kind.size().min(task.found_bytes)).max().unwrap_or(0);
        writer::require_room(&recorded.place.path, growth + largest)
    }

    /// The topmost entries that do not exist yet.
    pub(super) fn new_paths(&self) -> Vec<PathBuf> {
        let new = self.changes().filter(|task| task.action == Action::Create);
        let new: BTreeSet<PathBuf> = new.map(|task| self.recorded.path_of(&task.name, &task.entry)).collect();
        new.iter().filter(|path| path.parent().is_none_or(|folder| !new.contains(folder))).cloned().collect()
    }

    pub(super) fn carry_out(self, copy: &Copied) -> Result<(), StepError> {
        let has_changes = self.has_changes();
        let Self { mut recorded, mut tasks, unwanted, ids, .. } = self;
        let owner = ids.map_or([None; 2], |ids| [ids.user, ids.group]);
        if tasks.is_empty()
            && unwanted.is_empty()
            && recorded.record.owner == Some(owner)
            && !recorded.has_temporary_files()
        {
            return Ok(());
        }

        recorded.remove_temporary_files();
        for name in &unwanted {
            if let Some(entry) = recorded.record.entries.get_mut(name) {
                entry.standing = Standing::Left;
            }
        }
        prepare(&mut recorded, &mut tasks)?;
        if has_changes {
            write(&mut recorded, &mut tasks)?;
        }
        recorded.record.entries.extend(tasks.into_iter().map(|task| (task.name, task.entry)));
        if let Some(former) = recorded.record.owner.replace(owner).filter(|former| *former != owner) {
            give_folders(&recorded, copy, [former, owner])?;
        }
        recorded.write()
    }
}

/// Saves all that would be lost.
fn prepare(recorded: &mut Recorded, tasks: &mut [Task]) -> Result<(), StepError> {
    let edited = tasks.iter().filter(|task| task.action == Action::ReplaceEdited);
    let edited: Vec<PathBuf> = edited.map(|task| recorded.path_of(&task.name, &task.entry)).collect();
    writer::save_edited(recorded, &edited)?;

    // Somebody has deleted the file or replaced it by a link, so its original does not come back.
    let mut ended = Vec::new();
    for task in &*tasks {
        let known = recorded.record.entries.get(&task.name);
        if let Some(known) = known.filter(|known| known.original().is_some() && known.origin != task.entry.origin) {
            writer::give_up_original(recorded, &task.name, known)?;
            recorded.record.entries.remove(&task.name);
            ended.push(recorded.backup_path(&task.name));
        }
    }
    if !ended.is_empty() {
        recorded.write()?;
        ended.iter().try_for_each(|backup| records::remove(backup).map_err(StepError::write(backup)))?;
    }

    let mut has_backups = false;
    for task in tasks.iter_mut().filter(|task| task.is_of_host) {
        let original = writer::back_up(&recorded.path_of(&task.name, &task.entry), &recorded.backup_path(&task.name))?;
        task.entry.origin = Origin::Replaced(Box::new(original));
        has_backups = true;
    }
    if has_backups { writer::flush(&recorded.machine, &recorded.backup_path(&top())) } else { Ok(()) }
}

fn write(recorded: &mut Recorded, tasks: &mut [Task]) -> Result<(), StepError> {
    let machine = recorded.machine.clone();
    // The ledger records the folder of a tree and those above it, since other steps may use them too.
    if let Some(task) = tasks.first_mut().filter(|task| task.name == top() && task.action == Action::Create) {
        let path = recorded.path_of(&task.name, &task.entry);
        if task.entry.is_folder() {
            task.entry.origin = Origin::OfOthers;
        }
        make_folders(&machine, &if task.entry.is_folder() { path.join("file") } else { path }, task.access.1)?;
    }

    let files = tasks.iter().filter(|task| task.action != Action::Nothing && !task.entry.is_folder());
    let files: Vec<PathBuf> = files.map(|task| recorded.path_of(&task.name, &task.entry)).collect();
    let temporary = recorded.plan_temporary_files(files.into_iter());
    recorded.record.pending = tasks.iter().map(|task| (task.name.clone(), task.entry.clone())).collect();
    recorded.write()?;
    recorded.record.pending.clear();

    let writer = Writer { temporary, is_existing_host: Ledger::of(&machine).is_some() };
    for task in tasks.iter_mut().filter(|task| task.action != Action::Nothing) {
        place(recorded, &writer, task)?;
    }
    recorded.remove_temporary_files();
    writer::flush(&machine, &recorded.place.path)
}

fn place(recorded: &Recorded, writer: &Writer, task: &mut Task) -> Result<(), StepError> {
    let store = &recorded.machine.content;
    let path = recorded.path_of(&task.name, &task.entry);
    let hash = match task.entry.kind {
        Kind::Folder => return Folder::make(&path, task.access.1).map(drop),
        Kind::Link(_) => None,
        Kind::File(content) => Some(content.hash),
    };
    if task.action == Action::SetAccess {
        let modified = path.symlink_metadata().and_then(|found| found.modified()).map_err(StepError::read(&path))?;
        writer::set_access(&path, task.access)?;
        task.entry.stamp = writer::stamp_after(&path, modified);
        return Ok(());
    }

    let source = hash.map(|hash| store.path(hash)).unwrap_or_default();
    let version = Version { kind: &task.entry.kind, source, access: task.access, modified: SystemTime::now() };
    if !writer.put(&path, &version)? {
        hash.map_or(Ok(()), |hash| store.discard(hash)).map_err(StepError::Journal)?;
        return Err(StepError::LostContent { path: recorded.named_path(&task.name) });
    }
    task.entry.stamp = writer::stamp_after(&path, version.modified);
    Ok(())
}

/// Gives the folders that were created for a copy its new owner. One that has files of anybody else is in use, and stays as it is.
fn give_folders(recorded: &Recorded, copy: &Copied, owners: [[Option<u32>; 2]; 2]) -> Result<(), StepError> {
    let machine = &recorded.machine;
    let own = Ids::own();
    let [former, new] = owners.map(|[user, group]| Ids { user: user.or(own.user), group: group.or(own.group) });
    let paths = |named: &[String]| -> BTreeSet<PathBuf> { named.iter().map(|path| machine.inside(path)).collect() };
    let (declared, excepted) = (paths(&copy.declared_folders), paths(&copy.except));

    let mut folders = Vec::new();
    for (name, entry) in recorded.record.entries.iter().rev() {
        folders.extend(recorded.is_own_folder(name, entry)?.then(|| recorded.path(name)));
    }
    for above in recorded.place.path.ancestors().skip(1) {
        folders.extend(Ledger::on(machine).has_created_folder(above)?.then(|| above.to_owned()));
    }

    let is_foreign = |path: &Path| {
        !excepted.contains(path) && !path.symlink_metadata().is_ok_and(|found| found.is_symlink() || new.are(&found))
    };
    for path in folders.iter().filter(|path| !declared.contains(*path)) {
        let Some(found) = look(path)?.filter(|found| found.is_dir() && former.are(found)) else { continue };
        let mut inside = fs_err::read_dir(path).map_err(StepError::read(path))?;
        if !inside.any(|entry| entry.map_or(true, |entry| is_foreign(&entry.path())))
            && let Some(folder) = Folder::find(path)?
        {
            folder.set_owner_and_mode(access_of(&found)[0], new)?;
        }
    }
    Ok(())
}
