//! Undoes the entries of a copy that have left the document, and says why others stay.

use std::collections::BTreeSet;
use std::path::PathBuf;

use muster_cloudinit::{Item, Step};

use super::claims::concerns;
use super::departure::{Departure, Extent, Fate};
use super::record::{Entry, Kind, Original, Recorded, Standing, access_of, look};
use super::writer::{self, Version, Writer};
use crate::apply::steps::context::blocking;
use crate::apply::steps::files::Ids;
use crate::apply::steps::kinds::software::installed::{Name, save};
use crate::apply::steps::safe_path::SafePath;
use crate::apply::steps::undo::change::{Change, CopyChange};
use crate::apply::steps::undo::takeover::{DELETED, HostVersion, Occasion, SetAside};
use crate::apply::steps::undo::{Assessment, Ledger, Undoer, undo_folder};
use crate::apply::steps::{Machine, StepError};
use crate::node::records;

const ELSEWHERE: &str = "its file system is not mounted there, or a link now leads from this path to another place";
/// More files that stay are only counted.
const NAMED_MAX: usize = 5;

/// What the removal of a tree or of its leftovers would do, for people.
pub(in crate::apply) struct Outlook {
    pub(in crate::apply) effect: Option<String>,
    /// Names the files that stay, with their reasons.
    pub(in crate::apply) kept: Option<String>,
}

pub(in crate::apply) fn assess(undoer: &Undoer<'_>, item: &Item) -> Result<Assessment, StepError> {
    let departure = Departure::of(undoer, item, Extent::Pruned)?;
    let recorded = &departure.recorded;
    let has_left = matches!(item, Item::Copy { .. });
    if !recorded.is_stored && has_left && Ledger::on(undoer.machine).has_copy_elsewhere(&recorded.place)? {
        return Ok(Assessment::Stays(ELSEWHERE));
    }

    if departure.taken_out().next().is_some() {
        return Ok(if departure.is_shared() { Assessment::Shared } else { Assessment::TakeOut(DELETED) });
    }
    let effect = match departure.undone().next() {
        Some((_, entry)) if entry.original().is_some() => "it gets its earlier content back",
        Some(_) => "it is deleted",
        None if departure.has_empty_folder() || has_left && recorded.has_temporary_files() => {
            "its empty folders are deleted"
        }
        None => {
            return match departure.staying().next() {
                Some((_, reason)) => Ok(Assessment::OnRequest(reason)),
                None if has_left => undoer.assess_folder(&recorded.place.path),
                None => Ok(Assessment::Gone),
            };
        }
    };
    Ok(if departure.is_shared() { Assessment::Shared } else { Assessment::Undo(effect) })
}

pub(in crate::apply) fn outlook(undoer: &Undoer<'_>, item: &Item) -> Result<Outlook, StepError> {
    let departure = Departure::of(undoer, item, Extent::Pruned)?;
    let (restored, taken_out) = (departure.restored().count(), departure.taken_out().count());
    let of_host = |text| format!("{text} deleted, with a copy in /var/backups/muster");
    let effects = [
        counted(departure.undone().count() - restored - taken_out, "file is deleted", "files are deleted"),
        counted(taken_out, "file that the host had is", "files that the host had are").map(of_host),
        counted(restored, "file gets its earlier content back", "files get their earlier content back"),
    ];

    let mut staying = departure.staying();
    let named = |(name, reason): (&Name, &str)| format!("{}: {reason}", departure.recorded.named_path(name).display());
    let mut kept: Vec<String> = staying.by_ref().take(NAMED_MAX).map(named).collect();
    kept.extend(counted(staying.count(), "more file stays", "more files stay"));
    let joined = |parts: Vec<String>, between: &str| (!parts.is_empty()).then(|| parts.join(between));
    Ok(Outlook { effect: joined(effects.into_iter().flatten().collect(), ", and "), kept: joined(kept, "; ") })
}

/// `None` for none.
pub(super) fn counted(count: usize, one: &str, several: &str) -> Option<String> {
    (count > 0).then(|| format!("{count} {}", if count == 1 { one } else { several }))
}

/// Also if that is unknown.
pub(in crate::apply) fn is_shared(undoer: &Undoer<'_>, item: &Item) -> bool {
    Departure::of(undoer, item, Extent::Pruned).map_or(true, |departure| departure.is_shared())
}

/// Can be repeated. Returns why something stays, if so.
pub(in crate::apply) async fn remove(
    undoer: &Undoer<'_>,
    item: &Item,
    extent: Extent,
) -> Result<Option<&'static str>, StepError> {
    let path = item.path().unwrap_or_default();
    let steps: Vec<Step> = undoer.wanted.iter().filter(|step| concerns(step, path)).cloned().collect();
    let (machine, left, occasion) = (undoer.machine.clone(), item.clone(), undoer.occasion);
    let depart = move || Departure::new(Recorded::read(&machine, &left)?, &steps, extent, occasion)?.carry_out();
    let staying = blocking(depart).await?;
    if matches!(item, Item::Copy { .. }) {
        undoer.after_change(&undoer.machine.inside(path)).await?;
    }
    Ok(staying.first().map(|(_, reason)| *reason))
}

/// Drops the entries of which nothing is left.
pub(in crate::apply) fn forget(undoer: &Undoer<'_>, item: &Item) -> Result<(), StepError> {
    let departure = Departure::of(undoer, item, Extent::Pruned)?;
    if departure.undone().next().is_some() { Ok(()) } else { departure.carry_out().map(drop) }
}

/// The leftovers of a tree now belong to the host.
pub(in crate::apply) fn give_up(undoer: &Undoer<'_>, item: &Item) -> Result<(), StepError> {
    let mut departure = Departure::of(undoer, item, Extent::Pruned)?;
    for (_, fate) in &mut departure.fates {
        *fate = Fate::Gone;
    }
    departure.carry_out().map(drop)
}

/// What has left so far stays, also when later edits remove other entries.
pub(in crate::apply) fn keep(undoer: &Undoer<'_>, item: &Item) -> Result<(), StepError> {
    let Departure { mut recorded, fates, .. } = Departure::of(undoer, item, Extent::Pruned)?;
    let mut has_changed = false;
    for (name, _) in fates.iter().filter(|(_, fate)| *fate != Fate::Gone) {
        if let Some(entry) = recorded.record.entries.get_mut(name) {
            has_changed |= std::mem::replace(&mut entry.standing, Standing::Kept) != Standing::Kept;
        }
    }
    if has_changed { recorded.write() } else { Ok(()) }
}

/// Copies its files to a folder that outlasts the cluster, and returns where they are.
pub(in crate::apply) fn save_for_good(undoer: &Undoer<'_>, item: &Item) -> Result<Option<PathBuf>, StepError> {
    let departure = Departure::of(undoer, item, Extent::All)?;
    let mut saved = None;
    for (name, entry) in departure.undone() {
        let path = departure.recorded.path_of(name, entry);
        let copy = save(undoer.machine, &path, &path)?;
        let depth = if departure.recorded.place.is_tree { name.path().iter().count() + 1 } else { 0 };
        saved = copy.ancestors().nth(depth).map(std::path::Path::to_owned);
    }
    Ok(saved)
}

/// For a host that leaves its cluster. With `is_needed`, other nodes may still use the copy. Returns what remains, for people.
pub(in crate::apply) fn leave(
    machine: &Machine,
    place: &CopyChange,
    is_needed: bool,
) -> Result<Option<String>, StepError> {
    let now = Ledger::on(machine).new_copy(&machine.path_on_node(&place.path), place.is_tree);
    let recorded = Recorded::at(machine, place.clone())?;
    let mut texts = Vec::new();
    if now != *place {
        texts.push(format!("{}: {ELSEWHERE}", place.path.display()));
    } else if is_needed {
        texts.push(format!("{}: other nodes may use it on a shared file system", place.path.display()));
    } else {
        let staying = Departure::new(recorded, &[], Extent::Unchanged, Occasion::Return)?.carry_out()?;
        texts.extend(staying.iter().take(NAMED_MAX).map(|(path, reason)| format!("{}: {reason}", path.display())));
        texts.extend(counted(staying.len().saturating_sub(NAMED_MAX), "more file stays", "more files stay"));
    }

    // The backups are deleted with the agent.
    let recorded = Recorded::at(machine, place.clone())?;
    let mut saved = Vec::new();
    for (name, entry) in &recorded.record.entries {
        saved.extend(writer::save_original(&recorded, name, entry)?);
    }
    let more = saved.split_off(saved.len().min(NAMED_MAX)).len();
    texts.extend(saved);
    texts.extend(counted(more, "more version is saved in the same way", "more versions are saved in the same way"));
    Ok((!texts.is_empty()).then(|| texts.join("; ")))
}

impl Departure {
    /// Returns the paths that stay, with their reasons.
    fn carry_out(mut self) -> Result<Vec<(PathBuf, &'static str)>, StepError> {
        if !self.recorded.is_stored {
            return Ok(Vec::new());
        }
        let path_of = |(name, entry): (&Name, &Entry)| self.recorded.path_of(name, entry);
        let saved = self.entries().filter(|(.., fate)| *fate == Fate::Undone { is_saved: true });
        writer::save_edited(&self.recorded, &saved.map(|(name, entry, _)| path_of((name, entry))).collect::<Vec<_>>())?;
        self.set_aside()?;
        let restored: Vec<PathBuf> = self.restored().map(path_of).collect();
        let mut staying: Vec<_> = self.staying().map(|(name, reason)| (self.recorded.path(name), reason)).collect();

        self.recorded.remove_temporary_files();
        let temporary = self.recorded.plan_temporary_files(restored.iter().cloned());
        if !restored.is_empty() {
            self.recorded.write()?;
        }
        let writer = Writer { temporary, is_existing_host: Ledger::of(&self.recorded.machine).is_some() };
        let mut ended = Vec::new();
        let mut used_folders = Vec::new();
        for (name, fate) in self.fates.iter().rev() {
            let recorded = &self.recorded;
            let entry = &recorded.record.entries[name];
            let path = recorded.path_of(name, entry);
            match fate {
                Fate::Stays(_) => continue,
                Fate::Emptied if !self.declared.contains(&path) && undo_folder(&path) => {
                    Ledger::on(&recorded.machine).forget(&Change::Folder(path))?;
                }
                Fate::Emptied => {
                    used_folders.push(name);
                    continue;
                }
                Fate::Gone if !has_original(recorded, name, entry) => writer::give_up_original(recorded, name, entry)?,
                Fate::Gone => {}
                Fate::Undone { .. } | Fate::TakenOut => {
                    let original = entry.original().filter(|_| *fate != Fate::TakenOut);
                    if let Some(reason) = undo(recorded, &writer, (name, entry), original)? {
                        staying.push((path, reason));
                        continue;
                    }
                }
            }
            ended.push(name);
        }

        // The ledger takes the folders that others use, and removes them with the last file of the cluster.
        let with_entries: BTreeSet<_> = staying.iter().flat_map(|(path, _)| path.ancestors()).collect();
        for name in used_folders.into_iter().rev() {
            let path = self.recorded.path(name);
            if !with_entries.contains(path.as_path()) {
                Ledger::on(&self.recorded.machine).put(Change::Folder(path))?;
                ended.push(name);
            }
        }
        if !restored.is_empty() {
            writer::flush(&self.recorded.machine, &self.recorded.place.path)?;
        }
        self.recorded.end_entries(&ended).map(|()| staying)
    }

    /// Saves the files of the host that are about to be deleted.
    fn set_aside(&self) -> Result<(), StepError> {
        let recorded = &self.recorded;
        if self.taken_out().next().is_none() {
            return Ok(());
        }
        let mut set_aside = SetAside::read(&recorded.machine)?;
        for (name, entry) in self.taken_out() {
            let version = match entry.original() {
                Some(Original { kind: Kind::Link(target), .. }) => HostVersion::Link(target.path()),
                Some(original) => HostVersion::File { backup: recorded.backup_path(name), access: original.access },
                None => continue,
            };
            set_aside.add_file(&recorded.machine, &recorded.path_of(name, entry), version)?;
        }
        set_aside.write(&recorded.machine)
    }
}

impl Recorded {
    /// Stores the record without these entries, and then deletes their backups.
    pub(super) fn end_entries(&mut self, names: &[&Name]) -> Result<(), StepError> {
        let mut backups = Vec::new();
        for &name in names {
            if self.record.entries.remove(name).is_some_and(|entry| entry.original().is_some()) {
                backups.push(self.backup_path(name));
            }
        }
        self.remove_temporary_files();
        self.write_or_remove()?;
        backups.iter().try_for_each(|backup| records::remove(backup).map_err(StepError::write(backup)))
    }
}

/// Whether the path has what the entry had replaced.
fn has_original(recorded: &Recorded, name: &Name, entry: &Entry) -> bool {
    let path = recorded.path_of(name, entry);
    let found = entry.original().zip(look(&path).ok().flatten());
    found.is_some_and(|(original, found)| matches!(original.kind.is_at(&path, &found), Ok(true)))
}

/// Deletes a file or link, or brings this `original` back. Returns why it stays, if so.
fn undo(
    recorded: &Recorded,
    writer: &Writer,
    (name, entry): (&Name, &Entry),
    original: Option<&Original>,
) -> Result<Option<&'static str>, StepError> {
    let path = recorded.path_of(name, entry);
    let spot = match SafePath::find(&path) {
        Ok(Some(spot)) => spot,
        Ok(None) => return Ok(None),
        // A user has put a link or a file in the place of a folder.
        Err(StepError::Link { .. } | StepError::Read { .. }) => return Ok(Some("it could not be read")),
        Err(error) => return Err(error),
    };
    let Some(original) = original else {
        return match spot.folder.remove(&spot.name) {
            // Another node may share the folder.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            removed => removed.map(|()| None).map_err(StepError::write(&path)),
        };
    };

    // An administrator may have changed the mode or the owner since.
    let mut access = original.access;
    let is_file = matches!(original.kind, Kind::File(_));
    if let Some(found) = look(&path)?.filter(|found| writer.is_existing_host && is_file && found.is_file()) {
        for ((value, now), named) in access.iter_mut().zip(access_of(&found)).zip(entry.named) {
            *value = if named == Some(now) { *value } else { now };
        }
    }
    let version = Version {
        kind: &original.kind,
        source: recorded.backup_path(name),
        access: (access[0], Ids { user: Some(access[1]), group: Some(access[2]) }),
        modified: original.modified,
    };
    let is_restored = (!is_file || version.source.exists()) && writer.put(&path, &version)?;
    Ok((!is_restored).then_some("the backup of its earlier content is damaged"))
}
