//! Notes in the ledger where copies are. The entries of each have a record of their kind, however many they are.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use super::change::{Change, CopyChange};
use super::file_systems::{FileSystems, without_links};
use super::ledger::Ledger;
use crate::apply::steps::StepError;

/// Tells for many paths whether other hosts may see them.
pub(in crate::apply) struct SharedFolders {
    systems: FileSystems,
    known: HashMap<PathBuf, bool>,
}

impl SharedFolders {
    pub(in crate::apply) fn contain(&mut self, path: &Path) -> bool {
        let folder = path.parent().unwrap_or(path).to_owned();
        *self.known.entry(folder).or_insert_with(|| self.systems.is_shared(path))
    }
}

impl Ledger<'_> {
    /// The place to which this path of the node leads now.
    pub(in crate::apply) fn new_copy(&self, path: &str, is_tree: bool) -> CopyChange {
        let path: PathBuf = self.machine.inside(path).components().collect();
        let file = if is_tree { path.join("file") } else { path.clone() };
        let folder = without_links(file.parent().unwrap_or(&file)).components().collect();
        CopyChange { mount_point: FileSystems::read(self.machine).mount_point(&file), folder, path, is_tree }
    }

    /// Whether the cluster has copied to the same path while that led to another place.
    pub(in crate::apply) fn has_copy_elsewhere(&self, copy: &CopyChange) -> Result<bool, StepError> {
        let is_elsewhere = |change: &Change| match change {
            Change::Copy(other) => other.path == copy.path && other.is_tree == copy.is_tree && other != copy,
            _ => false,
        };
        Ok(self.all()?.iter().any(is_elsewhere))
    }

    pub(in crate::apply) fn shared_folders(&self) -> SharedFolders {
        SharedFolders { systems: FileSystems::read(self.machine), known: HashMap::new() }
    }

    /// Removes the record of the same thing, if there is one.
    pub(in crate::apply) fn forget(&self, change: &Change) -> Result<(), StepError> {
        self.get(&change.key())?.map_or(Ok(()), |known| self.remove(&known))
    }
}
