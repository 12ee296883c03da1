//! Decides what becomes of the recorded entries of a copy that the document no longer wants. Changes nothing.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use muster_cloudinit::content::Content;
use muster_cloudinit::{Item, Step, StepKind, WatchedTree};

use super::claims::{Claim, Claims, concerns};
use super::record::{Entry, Kind, Origin, Recorded, Standing, look};
use crate::apply::steps::kinds::software::installed::Name;
use crate::apply::steps::undo::takeover::{Occasion, PackageFiles, Verdict};
use crate::apply::steps::undo::{Ledger, Undoer};
use crate::apply::steps::{Machine, StepError};

pub(in crate::apply) const NOT_PRUNED: &str = "it left the file while `prune` was off";
const EDITED: &str = "it was changed after the cluster wrote it";

/// Which of the entries that have left are undone.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::apply) enum Extent {
    /// The unchanged ones that have left while `prune` was on.
    Pruned,
    /// All unchanged ones, for a host that leaves its cluster.
    Unchanged,
    /// All, since the user has named them. What others have written is saved.
    All,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    /// Nothing of the cluster is there.
    Gone,
    /// It is deleted, or its original returns.
    Undone { is_saved: bool },
    /// The host had the same before. It is deleted, and a copy is kept.
    TakenOut,
    /// A folder of the cluster, which goes if it is empty by then.
    Emptied,
    /// With the reason.
    Stays(&'static str),
}

pub(super) struct Departure {
    pub(super) recorded: Recorded,
    /// Each folder comes before its content.
    pub(super) fates: Vec<(Name, Fate)>,
    /// The folders that the document declares.
    pub(super) declared: BTreeSet<PathBuf>,
}

impl Departure {
    pub(super) fn new(
        recorded: Recorded,
        steps: &[Step],
        extent: Extent,
        occasion: Occasion,
    ) -> Result<Self, StepError> {
        let machine = &recorded.machine;
        let path = machine.path_on_node(&recorded.place.path);
        let steps = steps.iter().filter(|step| concerns(step, &path));
        let folder = |step: &Step| match &step.kind {
            StepKind::Folder(folder) => Some(machine.inside(&folder.0.path)),
            _ => None,
        };
        let declared: BTreeSet<PathBuf> = steps.clone().filter_map(folder).collect();

        let ends_takeover = occasion.ends_takeover(machine);
        let packages = PackageFiles::new(machine, &recorded.place.path);
        let verdict_on = |path: &Path, entry: &Entry| {
            // A file to which a link of the host leads may be anywhere.
            if recorded.place.is_tree && entry.target.is_none() {
                Verdict::of_part(&packages, path)
            } else {
                Verdict::of_file(machine, path, false)
            }
        };
        let claims = Claims::new(machine, steps);
        let mut fates = Vec::new();
        for (name, entry) in &recorded.record.entries {
            if claims.of_entry(&recorded.named_path(name), entry).is_some() {
                continue;
            }
            // A folder of the host goes only if a file or link is to take its place.
            let is_in_way = || recorded.named_path(name).ancestors().any(|path| claims.wants_no_folder_at(path));
            let fate = if recorded.is_own_folder(name, entry)? || entry.is_folder() && ends_takeover && is_in_way() {
                if entry.standing == Standing::Kept && extent == Extent::Pruned {
                    Fate::Stays(NOT_PRUNED)
                } else {
                    Fate::Emptied
                }
            } else if entry.is_folder() {
                Fate::Gone
            } else {
                let path = recorded.path_of(name, entry);
                // A user may have put a link in the place of its folder.
                match fate_of(&path, entry, extent).unwrap_or(Fate::Stays("it could not be read")) {
                    undone @ Fate::Undone { .. } if ends_takeover && entry.is_taken_over() => {
                        match verdict_on(&path, entry) {
                            Verdict::Delete => Fate::TakenOut,
                            Verdict::Stay(_) if extent == Extent::All => undone,
                            Verdict::Stay(reason) => Fate::Stays(reason),
                        }
                    }
                    fate => fate,
                }
            };
            fates.push((name.clone(), fate));
        }
        Ok(Self { recorded, fates, declared })
    }

    pub(super) fn of(undoer: &Undoer<'_>, item: &Item, extent: Extent) -> Result<Self, StepError> {
        Self::new(Recorded::read(undoer.machine, item)?, undoer.wanted, extent, undoer.occasion)
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = (&Name, &Entry, Fate)> + Clone {
        self.fates.iter().map(|(name, fate)| (name, &self.recorded.record.entries[name], *fate))
    }

    /// The files and links that are deleted, or whose originals return.
    pub(super) fn undone(&self) -> impl Iterator<Item = (&Name, &Entry)> + Clone {
        let undone = self.entries().filter(|(.., fate)| matches!(fate, Fate::Undone { .. } | Fate::TakenOut));
        undone.map(|(name, entry, _)| (name, entry))
    }

    /// Those of them whose originals return.
    pub(super) fn restored(&self) -> impl Iterator<Item = (&Name, &Entry)> {
        let undone = self.entries().filter(|(.., fate)| matches!(fate, Fate::Undone { .. }));
        undone.map(|(name, entry, _)| (name, entry)).filter(|(_, entry)| entry.original().is_some())
    }

    /// Those of them that the host had.
    pub(super) fn taken_out(&self) -> impl Iterator<Item = (&Name, &Entry)> {
        self.entries().filter(|(.., fate)| *fate == Fate::TakenOut).map(|(name, entry, _)| (name, entry))
    }

    /// With their reasons. A folder counts only if it is empty, since its files stand for it.
    pub(super) fn staying(&self) -> impl Iterator<Item = (&Name, &'static str)> {
        self.entries().filter_map(|(name, entry, fate)| match fate {
            Fate::Stays(reason) if !entry.is_folder() || is_empty(&self.recorded.path(name)) => Some((name, reason)),
            _ => None,
        })
    }

    pub(super) fn has_empty_folder(&self) -> bool {
        let folders = self.fates.iter().filter(|(_, fate)| *fate == Fate::Emptied);
        folders.map(|(name, _)| self.recorded.path(name)).any(|path| !self.declared.contains(&path) && is_empty(&path))
    }

    /// Whether other hosts may see anything that would be undone.
    pub(super) fn is_shared(&self) -> bool {
        let mut shared = Ledger::on(&self.recorded.machine).shared_folders();
        let mut present = self.entries().filter(|(.., fate)| *fate != Fate::Gone);
        present.any(|(name, entry, _)| shared.contain(&self.recorded.path_of(name, entry)))
    }
}

fn fate_of(path: &Path, entry: &Entry, extent: Extent) -> Result<Fate, StepError> {
    let Some(found) = look(path)?.filter(|found| found.is_file() || found.is_symlink()) else { return Ok(Fate::Gone) };
    let is_intact = entry.is_intact(path, &found)?;
    let reason = match &entry.origin {
        Origin::Replaced(original) if !is_intact && original.kind.is_at(path, &found)? => return Ok(Fate::Gone),
        Origin::OfOthers if !is_intact => return Ok(Fate::Gone),
        Origin::OfOthers => "another host has written it first",
        Origin::Unknown => "there is no record of what was there before",
        _ if !is_intact => EDITED,
        _ if entry.standing == Standing::Kept && extent == Extent::Pruned => NOT_PRUNED,
        Origin::New | Origin::Replaced(_) => return Ok(Fate::Undone { is_saved: false }),
    };
    Ok(if extent == Extent::All { Fate::Undone { is_saved: true } } else { Fate::Stays(reason) })
}

fn is_empty(folder: &Path) -> bool {
    !folder.is_symlink() && fs_err::read_dir(folder).is_ok_and(|mut entries| entries.next().is_none())
}

/// Whether entries have left a tree that these steps still have, or that is unknown.
pub(in crate::apply) fn has_leftovers(machine: &Machine, steps: &[Step], tree: &str) -> bool {
    let recorded = Recorded::read(machine, &Item::Leftovers(tree.to_owned()));
    let departure = recorded.and_then(|recorded| Departure::new(recorded, steps, Extent::Pruned, Occasion::Return));
    departure.map_or(true, |departure| departure.entries().any(|(_, entry, _)| entry.standing != Standing::Kept))
}

/// A watched file of a tree that stands for all which change with these steps: one that leaves, or with `counts_edits` also
/// one that gets other content.
pub(in crate::apply) fn changing_file(
    machine: &Machine,
    steps: &[Step],
    watched: &WatchedTree,
    counts_edits: bool,
    occasion: Occasion,
) -> Result<Option<String>, StepError> {
    let tree = Item::Copy { path: watched.tree.clone(), is_tree: true };
    let departure = Departure::new(Recorded::read(machine, &tree)?, steps, Extent::Unchanged, occasion)?;
    let recorded = &departure.recorded;
    let claims = Claims::new(machine, steps.iter().filter(|step| counts_edits && concerns(step, &watched.tree)));
    let is_edited = |(name, entry): &(&Name, &Entry)| match claims.of(&recorded.named_path(name)) {
        Some(Claim::Copy(_, wanted)) => wanted.kind != entry.kind,
        Some(Claim::File(_, file)) => entry.kind != Kind::File(Content::of(&file.content)),
        Some(Claim::Unknown) | None => false,
    };

    let leaving = departure.undone().filter(|(_, entry)| entry.original().is_none_or(|it| it.kind != entry.kind));
    let leaving = leaving.chain(departure.taken_out());
    let edited = recorded.record.entries.iter().filter(is_edited);
    let kept = departure.staying().filter(|(_, reason)| *reason == EDITED).map(|(name, _)| name);
    let paths = leaving.chain(edited).map(|(name, _)| name).chain(kept).map(|name| recorded.named_path(name));
    Ok(paths.filter(|path| path.starts_with(&watched.named)).find_map(|path| path.to_str().map(str::to_owned)))
}
