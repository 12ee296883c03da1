//! Moves the records of files whose paths pass between copies and entries of `write_files`, so that the files stay as they are.
//!
//! The new record of a file is written before its former one is removed. After a kill, the handover is simply repeated.

use std::collections::btree_map::Entry as MapEntry;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_cloudinit::content::{Content, ContentHash};
use muster_cloudinit::{Copied, FileStep, Item, Step, gives_access};

use super::claims::{Claim, Claims, Wanted};
use super::record::{Entry, Kind, Origin, Original, Recorded, Stamp, Standing, access_of, look};
use super::writer;
use crate::apply::steps::files::{self, Ids, resolve};
use crate::apply::steps::kinds::software::installed::Name;
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::undo::change::{Change, FileChange, Setting};
use crate::apply::steps::undo::files::Found;
use crate::apply::steps::{Machine, StepError};

/// What may have something to hand over.
#[derive(Default)]
pub(in crate::apply) struct Sources {
    pub(in crate::apply) copies: BTreeSet<Item>,
    /// The files of `write_files` that have left, by their paths.
    pub(in crate::apply) files: BTreeMap<String, LeftFile>,
}

#[derive(Default, Clone, Copy)]
pub(in crate::apply) struct LeftFile {
    /// Whether its step has named the mode, the user and the group.
    pub(in crate::apply) has_named: [bool; 3],
    /// Whether a command of the document has changed it.
    pub(in crate::apply) is_adjusted: bool,
}

/// A file of a copy that an entry of `write_files` continues.
pub(in crate::apply) struct Continued {
    pub(in crate::apply) path: String,
    pub(in crate::apply) step: Step,
    /// Whether that step declares the same as the copy, so that the node has done it.
    pub(in crate::apply) is_done: bool,
    pub(in crate::apply) is_adjusted: bool,
}

pub(in crate::apply) struct Handover {
    machine: Machine,
    /// With the entries that they get, and still with those that they give away.
    copies: BTreeMap<Item, Recorded>,
    receivers: BTreeSet<Item>,
    given: BTreeMap<Item, Vec<Name>>,
    /// From where to where.
    backups: Vec<[PathBuf; 2]>,
    new_changes: Vec<Change>,
    former_changes: Vec<Change>,
    pub(in crate::apply) continued: Vec<Continued>,
    /// The files of `Sources` that copies take over.
    pub(in crate::apply) taken: BTreeSet<String>,
}

/// Those of these files of `write_files` that a copy among the steps has now, or may have. Each says whether the copy declares
/// the same as its `former` step. A file that gives access is always undone.
pub(in crate::apply) fn claimed_files<'a>(
    machine: &Machine,
    steps: &[Step],
    files: impl Iterator<Item = (&'a String, Option<&'a FileStep>)>,
) -> BTreeMap<String, bool> {
    if steps.iter().all(|step| step.copy().is_none()) {
        return BTreeMap::new();
    }
    let claims = Claims::new(machine, steps);
    let claimed = |(path, former): (&String, Option<&FileStep>)| {
        let is_same = match claims.of(Path::new(path))? {
            Claim::Copy(copy, wanted) if wanted.kind != Kind::Folder => former.is_some_and(|file| {
                has_content(&wanted.kind, file) && wanted.mode == file.mode && copy.owner == file.owner
            }),
            Claim::Unknown => false,
            Claim::Copy(..) | Claim::File(..) => return None,
        };
        Some((path.clone(), is_same))
    };
    files.filter(|(path, _)| !gives_access(path)).filter_map(claimed).collect()
}

impl Handover {
    /// Changes nothing.
    pub(in crate::apply) fn plan(machine: &Machine, steps: &[Step], sources: &Sources) -> Result<Self, StepError> {
        let mut handover = Self {
            machine: machine.clone(),
            copies: BTreeMap::new(),
            receivers: BTreeSet::new(),
            given: BTreeMap::new(),
            backups: Vec::new(),
            new_changes: Vec::new(),
            former_changes: Vec::new(),
            continued: Vec::new(),
            taken: BTreeSet::new(),
        };
        if sources.copies.is_empty() && sources.files.is_empty() {
            return Ok(handover);
        }
        let claims = Claims::new(machine, steps);
        for item in &sources.copies {
            handover.give(item, &claims)?;
        }
        for (path, left) in &sources.files {
            if let Some(Claim::Copy(copy, wanted)) = claims.of(Path::new(path)) {
                handover.take(path, *left, copy, wanted)?;
                handover.taken.insert(path.clone());
            }
        }
        Ok(handover)
    }

    /// The machine as a preview has to see it.
    pub(in crate::apply) fn into_machine(self) -> Result<Machine, StepError> {
        let mut planned = BTreeMap::new();
        for (item, mut recorded) in self.copies {
            for name in self.given.get(&item).into_iter().flatten() {
                recorded.record.entries.remove(name);
            }
            let record = serde_json::to_vec(&recorded.record).map_err(|error| StepError::Journal(error.into()))?;
            planned.insert(recorded.place.key(), record);
        }
        let mut machine = self.machine;
        machine.planned_records = Arc::new(planned);
        Ok(machine)
    }

    pub(in crate::apply) fn write_new_records(&mut self) -> Result<(), StepError> {
        for [from, to] in &self.backups {
            writer::copy_to_backup(from, to)?;
        }
        self.backups.first().map_or(Ok(()), |[_, to]| writer::flush(&self.machine, to))?;
        for (_, recorded) in self.copies.iter_mut().filter(|(item, _)| self.receivers.contains(*item)) {
            recorded.write()?;
        }
        let ledger = Ledger::on(&self.machine);
        self.new_changes.drain(..).try_for_each(|change| ledger.put(change))
    }

    pub(in crate::apply) fn remove_former_records(mut self) -> Result<(), StepError> {
        for (item, recorded) in &mut self.copies {
            if let Some(names) = self.given.get(item) {
                recorded.end_entries(&names.iter().collect::<Vec<_>>())?;
            }
        }
        let ledger = Ledger::on(&self.machine);
        self.former_changes.iter().try_for_each(|change| ledger.forget(change))
    }

    fn receiver(&mut self, copy: &Copied) -> Result<&mut Recorded, StepError> {
        self.receivers.insert(copy.item());
        Ok(match self.copies.entry(copy.item()) {
            MapEntry::Occupied(known) => known.into_mut(),
            MapEntry::Vacant(place) => place.insert(Recorded::read(&self.machine, &copy.item())?),
        })
    }

    /// Passes on the entries of a copy that other steps want now.
    fn give(&mut self, item: &Item, claims: &Claims<'_>) -> Result<(), StepError> {
        let source = Recorded::read(&self.machine, item)?;
        let mut given = Vec::new();
        let mut left_folders = Vec::new();
        for (name, entry) in &source.record.entries {
            match claims.of_entry(&source.named_path(name), entry) {
                Some(Claim::Copy(copy, wanted)) if copy.item() != *item => {
                    let receiver = self.receiver(copy)?;
                    let backups = [source.backup_path(name), receiver.backup_path(&wanted.name)];
                    receiver.record.owner = receiver.record.owner.or(source.record.owner);
                    let known = receiver.record.entries.get(&wanted.name);
                    if !(entry.is_folder() && known.is_some_and(|known| known.origin == Origin::New)) {
                        receiver.record.entries.insert(wanted.name, entry.clone());
                    }
                    self.backups.extend(Some(backups).filter(|[from, _]| entry.original().is_some() && from.exists()));
                }
                Some(Claim::File(step, file)) => self.give_to_ledger(&source, name, step, file),
                None if entry.is_folder() => {
                    left_folders.push(name);
                    continue;
                }
                _ => continue,
            }
            given.push(name.clone());
        }
        if given.is_empty() {
            return Ok(());
        }

        // The ledger takes the folders above those entries, before the records of their files.
        let paths: Vec<PathBuf> = given.iter().map(|name| source.path(name)).collect();
        let used: BTreeSet<&Path> = paths.iter().flat_map(|path| path.ancestors()).collect();
        left_folders.retain(|name| used.contains(source.path(name).as_path()));
        let created = left_folders.iter().filter(|name| source.record.entries[**name].origin == Origin::New);
        self.new_changes.splice(0..0, created.map(|name| Change::Folder(source.path(name))));
        given.extend(left_folders.into_iter().cloned());
        self.given.insert(item.clone(), given);
        self.copies.entry(item.clone()).or_insert(source);
        Ok(())
    }

    fn give_to_ledger(&mut self, source: &Recorded, name: &Name, step: &Step, file: &FileStep) {
        let entry = &source.record.entries[name];
        let ledger = Ledger::on(&self.machine);
        let mut change = ledger.new_file(&source.path_of(name, entry));
        change.written = Some(hash_of(&entry.kind).into_iter().collect());
        change.found_similar = entry.is_taken_over();
        match entry.original() {
            Some(original) if source.backup_path(name).exists() => {
                change.original = hash_of(&original.kind).map(|hash| (hash, original.modified));
                for ((setting, before), named) in change.access.iter_mut().zip(original.access).zip(entry.named) {
                    *setting =
                        named.filter(|named| *named != before).map(|named| Setting { before, written: vec![named] });
                }
                self.backups.push([source.backup_path(name), ledger.backup_path(&change.key())]);
            }
            _ => change.is_origin_unknown = entry.origin != Origin::New,
        }
        self.new_changes.push(Change::File(Box::new(change)));
        let targets =
            entry.target.iter().map(|target| Change::Target { path: source.path(name), target: target.path() });
        self.new_changes.extend(targets);

        let ids = file.owner.as_ref().map_or(Ok(Ids::UNCHANGED), |owner| files::ids(&self.machine, owner));
        let is_done = file.is_plain_and_whole()
            && entry.is_of_step()
            && has_content(&entry.kind, file)
            && ids.is_ok_and(|ids| entry.named == [file.mode, ids.user, ids.group]);
        let is_adjusted = entry.standing == Standing::Adjusted;
        self.continued.push(Continued { path: file.path.clone(), step: step.clone(), is_done, is_adjusted });
    }

    /// Makes an entry of what the ledger has about a file. Without a record, the copy finds a file of the host.
    fn take(&mut self, named_path: &str, left: LeftFile, copy: &Copied, wanted: Wanted) -> Result<(), StepError> {
        let machine = self.machine.clone();
        let ledger = Ledger::on(&machine);
        let literal = machine.inside(named_path);
        // The step reports a link that must not be followed.
        let path = resolve(&machine, named_path).unwrap_or_else(|_| literal.clone());
        let Some(change) = ledger.file(&path)? else { return Ok(()) };
        let Some(mut entry) = entry_of(&ledger, &change, left) else { return Ok(()) };
        entry.target = (path != literal).then(|| Name::of(&path));
        // The ledger does not have the size of what was written.
        if hash_of(&entry.kind) == hash_of(&wanted.kind) {
            entry.kind = wanted.kind.clone();
        }
        let ids = copy.owner.as_ref().map_or(Ok(Ids::UNCHANGED), |owner| files::ids(&machine, owner));
        if let Some(ids) = ids.ok().filter(|_| left.is_adjusted) {
            entry.kind = wanted.kind;
            entry.named = [wanted.mode, ids.user, ids.group];
            entry.standing = Standing::Adjusted;
        }

        let receiver = self.receiver(copy)?;
        let backups = [ledger.backup_path(&change.key()), receiver.backup_path(&wanted.name)];
        let has_backup = entry.original().is_some();
        receiver.record.owner.get_or_insert([entry.named[1], entry.named[2]]);
        // The step may fail before it has recorded the folders, and they must leave with the tree.
        for above in wanted.name.path().ancestors().map(Name::of).filter(|above| *above != wanted.name) {
            receiver.record.entries.entry(above).or_insert_with(|| Entry::new(Kind::Folder, Origin::OfOthers));
        }
        receiver.record.entries.insert(wanted.name, entry);
        self.backups.extend(has_backup.then_some(backups));
        self.former_changes.push(Change::File(Box::new(change)));
        Ok(())
    }
}

/// `None` if the cluster has never written the whole file.
fn entry_of(ledger: &Ledger<'_>, change: &FileChange, left: LeftFile) -> Option<Entry> {
    let path = &change.path;
    let written: Vec<ContentHash> = change.written.iter().flatten().filter_map(|hash| hash.parse().ok()).collect();
    let found = look(path).ok().flatten().filter(std::fs::Metadata::is_file);
    let content = Found::at(path).ok().flatten().map(|found| Content::of(&found.content));
    let intact = content.filter(|content| written.contains(&content.hash));
    // The size of what was written is unknown then. No file has this one.
    let content = intact.or_else(|| Some(Content { hash: *written.first()?, size: u64::MAX }))?;

    let now = found.as_ref().map_or([0o600, 0, 0], access_of);
    let before = |at: usize| change.access[at].as_ref().filter(|it| it.written.contains(&now[at])).map(|it| it.before);
    let backup = ledger.backup_path(&change.key()).metadata();
    let origin = match (&change.original, backup) {
        _ if change.is_origin_unknown => Origin::Unknown,
        _ if change.found_written && ledger.is_shared(path) => Origin::OfOthers,
        (None, _) => Origin::New,
        (Some((hash, modified)), Ok(backup)) => Origin::Replaced(Box::new(Original {
            kind: Kind::File(Content { hash: hash.parse().ok()?, size: backup.len() }),
            access: std::array::from_fn(|at| before(at).unwrap_or(now[at])),
            modified: *modified,
        })),
        (Some(_), Err(_)) => Origin::Unknown,
    };
    Some(Entry {
        named: std::array::from_fn(|at| (left.has_named[at] && found.is_some()).then_some(now[at])),
        stamp: found.as_ref().filter(|_| intact.is_some()).map(Stamp::of),
        had_version: change.is_taken_over(),
        ..Entry::new(Kind::File(content), origin)
    })
}

fn hash_of(kind: &Kind) -> Option<String> {
    if let Kind::File(content) = kind { Some(content.hash.to_string()) } else { None }
}

fn has_content(kind: &Kind, file: &FileStep) -> bool {
    *kind == Kind::File(Content::of(&file.content))
}
