//! Tells the rest of the agent about the files of copies, and notes what commands have done to them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use muster_cloudinit::{Copied, Item, WatchedTree};

use super::record::{Entry, Kind, Recorded, Standing, look};
use super::survey::{Action, Survey, Tolerance};
use super::writer;
use crate::apply::steps::undo::digest;
use crate::apply::steps::{Machine, StepError};

/// Takes all differences from a completed step as intended, as after a command of its document.
pub(in crate::apply) fn accept_changes(machine: &Machine, copy: &Copied) -> Result<bool, StepError> {
    let Survey { mut recorded, tasks, .. } = Survey::new(machine, copy, Tolerance::Nothing)?;
    let (mut is_outdated, mut has_new_changes) = (false, false);
    for task in tasks {
        let Some(known) = recorded.record.entries.get_mut(&task.name) else { continue };
        if task.action == Action::Nothing && !task.is_of_host {
            *known = task.entry;
            is_outdated = true;
        } else if known.standing == Standing::Wanted {
            known.standing = Standing::Adjusted;
            has_new_changes = true;
        }
    }
    if is_outdated || has_new_changes {
        recorded.write()?;
    }
    Ok(has_new_changes)
}

/// Renews the stamps of files whose inodes have changed, so that they need not be read again.
pub(super) fn renew_stamps(machine: &Machine, copy: &Copied) -> Result<(), StepError> {
    let mut survey = Survey::new(machine, copy, Tolerance::Commands)?;
    survey.tasks.retain(|task| task.action == Action::Nothing);
    survey.carry_out(copy)
}

/// Whether a file of a copy is not as the cluster has written it, or that is unknown.
pub(in crate::apply) fn has_edits(machine: &Machine, copy: &Copied) -> bool {
    let Ok(recorded) = Recorded::read(machine, &copy.item()) else { return true };
    let mut wanted = recorded.record.entries.iter().filter(|(_, entry)| entry.standing == Standing::Wanted);
    wanted.any(|(name, entry)| !entry.is_folder() && !is_intact(&recorded.path_of(name, entry), entry))
}

/// Whether a file of a copy is empty that should not be, as after a power failure.
pub(in crate::apply) fn has_emptied_file(machine: &Machine, item: &Item) -> bool {
    let Ok(recorded) = Recorded::read(machine, item) else { return true };
    let mut files = recorded.record.entries.iter().filter(|(_, entry)| entry.kind.size() > 0);
    files.any(|(name, entry)| matches!(look(&recorded.path_of(name, entry)), Ok(Some(found)) if found.len() == 0))
}

/// The digests of the watched files by their paths, as for the files of `write_files`. Unchanged ones are not read.
pub(in crate::apply) fn digests(machine: &Machine, trees: &[WatchedTree]) -> BTreeMap<String, String> {
    let mut digests = BTreeMap::new();
    for WatchedTree { named, tree } in trees {
        // An empty digest stands for what cannot be read.
        let Ok(recorded) = Recorded::read(machine, &Item::Copy { path: tree.clone(), is_tree: true }) else {
            digests.insert(named.clone(), String::new());
            continue;
        };
        for (name, entry) in recorded.record.entries.iter().filter(|(_, it)| it.is_of_step() && !it.is_folder()) {
            let path = recorded.named_path(name);
            if path.starts_with(named) {
                let bytes = path.as_os_str().as_encoded_bytes();
                let key = path.to_str().map_or_else(|| bytes.escape_ascii().to_string(), str::to_owned);
                digests.insert(key, digest_of(&recorded.path_of(name, entry), entry).unwrap_or_default());
            }
        }
    }
    digests
}

fn digest_of(path: &Path, entry: &Entry) -> Option<String> {
    if let Ok(target) = fs_err::read_link(path) {
        return Some(digest(target.as_os_str().as_encoded_bytes()));
    }
    let content = match entry.kind {
        Kind::File(content) if is_intact(path, entry) => content,
        _ => writer::transfer(writer::open(path).ok()?, std::io::sink()).ok()?,
    };
    Some(content.hash.to_string())
}

/// Replaces the trees among these paths, which have a slash at their ends, by their files.
pub(in crate::apply) fn with_files_of_trees(
    machine: &Machine,
    paths: &[String],
) -> Result<BTreeSet<String>, StepError> {
    let mut files = BTreeSet::new();
    for path in paths {
        let Some(tree) = path.strip_suffix('/') else {
            files.insert(path.clone());
            continue;
        };
        let recorded = Recorded::read(machine, &Item::Copy { path: tree.to_owned(), is_tree: true })?;
        let entries = recorded.record.entries.iter().filter(|(_, entry)| entry.is_of_step() && !entry.is_folder());
        files.extend(entries.map(|(name, _)| recorded.named_path(name).to_string_lossy().into_owned()));
    }
    Ok(files)
}

/// Fills the gaps of the node's store from the installed files.
pub(in crate::apply) fn take_back_content(machine: &Machine, copy: &Copied) -> Result<(), StepError> {
    let recorded = Recorded::read(machine, &copy.item())?;
    for (name, entry) in recorded.record.entries.iter().filter(|(_, entry)| entry.is_of_step()) {
        let path = recorded.path_of(name, entry);
        if let Kind::File(content) = entry.kind
            && !machine.content.has(content)
            && is_intact(&path, entry)
        {
            let installed = writer::open(&path)?;
            let taken = machine.content.take_back(content, |file| Ok(writer::transfer(installed, file)? == content));
            taken.map_err(StepError::write(&machine.content.path(content.hash)))?;
        }
    }
    Ok(())
}

fn is_intact(path: &Path, entry: &Entry) -> bool {
    matches!(look(path), Ok(Some(found)) if matches!(entry.is_intact(path, &found), Ok(true)))
}
