//! Copies a folder into memory, and back.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The agent's records and backups, and the files that come with any change of accounts.
const NOT_COMPARED: [&str; 5] = ["var/lib/muster-host", "var/backups", "etc/.pwd.lock", "etc/group-", "etc/shadow-"];

#[derive(Default, PartialEq)]
pub(super) struct Tree {
    /// With their modes.
    entries: BTreeMap<PathBuf, (Entry, u32)>,
    times: BTreeMap<PathBuf, SystemTime>,
}

#[derive(PartialEq)]
enum Entry {
    Folder,
    Link(PathBuf),
    File(Vec<u8>),
}

impl Tree {
    pub(super) fn read(root: &Path) -> Self {
        Self::try_read(root).unwrap()
    }

    pub(super) fn try_read(root: &Path) -> Option<Self> {
        let mut tree = Self::default();
        let mut folders = vec![root.to_owned()];
        while let Some(folder) = folders.pop() {
            for path in fs_err::read_dir(folder).ok()?.flatten().map(|entry| entry.path()) {
                let name = path.strip_prefix(root).ok()?.to_owned();
                let found = path.symlink_metadata().ok()?;
                let entry = if found.is_dir() {
                    folders.push(path);
                    Entry::Folder
                } else if found.is_symlink() {
                    Entry::Link(fs_err::read_link(path).ok()?)
                } else {
                    tree.times.insert(name.clone(), found.modified().ok()?);
                    Entry::File(fs_err::read(path).ok()?)
                };
                tree.entries.insert(name, (entry, found.permissions().mode()));
            }
        }
        Some(tree)
    }

    /// Writes only what differs.
    pub(super) fn restore(&self, root: &Path) {
        let now = Self::read(root);
        let differs = |(name, _): &(&PathBuf, _)| {
            self.entries.get(*name) != now.entries.get(*name) || self.times.get(*name) != now.times.get(*name)
        };
        for (name, (entry, _)) in now.entries.iter().rev().filter(differs) {
            let remove = if *entry == Entry::Folder { fs_err::remove_dir_all } else { fs_err::remove_file };
            remove(root.join(name)).unwrap();
        }
        for (name, (entry, mode)) in self.entries.iter().filter(|(name, _)| root.join(name).symlink_metadata().is_err())
        {
            let path = root.join(name);
            match entry {
                Entry::Link(target) => {
                    fs_err::os::unix::fs::symlink(target, path).unwrap();
                    continue;
                }
                Entry::Folder => fs_err::create_dir(&path).unwrap(),
                Entry::File(content) => {
                    fs_err::write(&path, content).unwrap();
                    fs_err::File::open(&path).unwrap().file().set_modified(self.times[name]).unwrap();
                }
            }
            fs_err::set_permissions(path, Permissions::from_mode(*mode)).unwrap();
        }
    }

    pub(super) fn changed_paths(&self, other: &Self) -> Vec<String> {
        let mut names: BTreeSet<&PathBuf> = self.entries.keys().chain(other.entries.keys()).collect();
        names.retain(|name| {
            self.entries.get(*name) != other.entries.get(*name)
                && !NOT_COMPARED.iter().any(|path| name.starts_with(path))
        });
        names.into_iter().map(|name| name.display().to_string()).collect()
    }
}
