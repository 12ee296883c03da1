//! Undoes the modes and owners of files that stay, and the owners of the folders that were created for them.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use muster_cloudinit::{FileStep, Item, Owner, StepKind};
use nix::fcntl::OFlag;

use super::{Assessment, NO_RECORD, Undoer};
use crate::apply::steps::StepError;
use crate::apply::steps::files::{self, Access, Ids};
use crate::apply::steps::safe_path::{Folder, SafePath, set_owner_and_mode};
use crate::apply::steps::undo::change::FileChange;
use crate::apply::steps::undo::files::Found;

/// A folder that is to get another owner.
struct FolderChange<'p> {
    path: &'p Path,
    mode: u32,
    /// `None` until the document has created the account.
    ids: Option<Ids>,
}

impl Undoer<'_> {
    pub(super) fn assess_attribute(&self, item: &Item, path: &str) -> Result<Assessment, StepError> {
        let Some((found, file)) = self.recorded(path)? else { return Ok(Assessment::Gone) };
        let (mode, ids) = self.former_access(item, &file, &found);
        let differs = mode != found.access()[0] || !ids.are(&found.metadata);
        Ok(if differs && file.is_origin_unknown {
            Assessment::Stays(NO_RECORD)
        } else if differs {
            Assessment::Undo("it returns to its earlier value, or to the default")
        } else if self.folder_changes(item, &file)?.is_empty() {
            Assessment::Gone
        } else {
            Assessment::Undo("the folder that was created for the file gets its new owner")
        })
    }

    pub(super) fn undo_attribute(&self, item: &Item, path: &str) -> Result<(), StepError> {
        let Some((found, file)) = self.recorded(path)? else { return Ok(()) };
        for change in self.folder_changes(item, &file)? {
            if let Some((folder, ids)) = Folder::find(change.path)?.zip(change.ids) {
                folder.set_owner_and_mode(change.mode, ids)?;
            }
        }

        let (mode, ids) = self.former_access(item, &file, &found);
        let opened = SafePath::find(&file.path)?.map(|spot| spot.change(OFlag::O_RDONLY)).transpose()?.flatten();
        opened.map_or(Ok(()), |opened| set_owner_and_mode(&opened, &file.path, mode, ids).map(drop))
    }

    fn wanted_files(&self) -> impl Iterator<Item = &FileStep> {
        self.wanted.iter().filter_map(|step| if let StepKind::File(file) = &step.kind { Some(file) } else { None })
    }

    /// The mode and the owner of a file after the item is undone. What a step sets is left to that step.
    fn former_access(&self, item: &Item, file: &FileChange, found: &Found) -> (u32, Ids) {
        let current = found.access();
        let before =
            |index: usize| file.access[index].as_ref().and_then(|value| value.undone(&current[index]).copied());
        let (mode, ids) = match file.original {
            None => Access::public().default,
            Some(_) => (before(0).unwrap_or(current[0]), Ids { user: before(1), group: before(2) }),
        };

        let step_sets_defaults = !self.ledger().is_existing_host && file.written.is_some();
        let Item::Owner { path, user, group } = item else {
            return (if step_sets_defaults { current[0] } else { mode }, Ids::UNCHANGED);
        };
        let steps: Vec<&FileStep> = self.wanted_files().filter(|step| step.path == *path).collect();
        let sets_root = |step: &&FileStep| !step.append && step.owner.is_none() && step.private_mode.is_none();
        if step_sets_defaults && steps.iter().any(sets_root) {
            return (current[0], Ids::UNCHANGED);
        }

        let owners = || steps.iter().filter_map(|step| step.owner.as_ref());
        let ids = Ids {
            user: ids.user.filter(|_| user.is_some() && owners().all(|owner| owner.user.is_none())),
            group: ids.group.filter(|_| group.is_some() && owners().all(|owner| owner.group.is_none())),
        };
        (current[0], ids)
    }

    /// A new folder gets the owner of its first file. One that has files of anybody else is in use, and stays as it is.
    fn folder_changes<'p>(&self, item: &Item, file: &'p FileChange) -> Result<Vec<FolderChange<'p>>, StepError> {
        let mut changes = Vec::new();
        let Item::Owner { user, group, .. } = item else { return Ok(changes) };
        let former = self.ids_of_folder(Some(&Owner { user: user.clone(), group: group.clone() }));
        for path in self.created_folders(&file.path)? {
            let first = self.wanted_files().find(|step| self.machine.inside(&step.path).starts_with(path));
            let ids = self.ids_of_folder(first.and_then(|step| step.owner.as_ref()));
            let has_new_owner = |found: std::fs::Metadata| ids.is_some_and(|ids| ids.are(&found));

            let mut entries = fs_err::read_dir(path).map_err(StepError::read(path))?.flatten();
            let is_used =
                entries.any(|entry| !file.path.starts_with(entry.path()) && !entry.metadata().is_ok_and(has_new_owner));
            let found = fs_err::symlink_metadata(path).map_err(StepError::read(path))?;
            if is_used || ids == former || !former.is_some_and(|former| former.are(&found)) {
                break;
            }
            changes.push(FolderChange { path, mode: found.mode() & 0o7777, ids });
        }
        Ok(changes)
    }

    /// `None` if an account is unknown.
    fn ids_of_folder(&self, owner: Option<&Owner>) -> Option<Ids> {
        let own = Ids::own();
        let given = owner.map_or(Ok(own), |owner| files::ids(self.machine, owner)).ok()?;
        Some(Ids { user: given.user.or(own.user), group: given.group.or(own.group) })
    }
}
