//! Lists a tree that is copied to nodes, and refuses one above the limits before any file is read.

use std::fs::Metadata;
use std::io;
use std::path::{Component, Path, PathBuf};

use muster_cloudinit::content::{FILE_BYTES_MAX, TREE_ENTRIES_MAX};
use muster_compile::files::{ScanFault, TREE_BYTES_MAX, TREE_DEPTH_MAX, Unreadable, Unscanned};

use crate::Reach;
use crate::hashing::Stamp;

const GIT: &str = ".git";

pub(crate) enum Found {
    Folder,
    /// With its target.
    Link(PathBuf),
    /// With its real path.
    File(PathBuf, Stamp),
}

struct Walk<'a> {
    reach: Option<&'a Reach>,
    root: &'a Path,
    /// By their paths below the root.
    found: Vec<(PathBuf, Found)>,
    bytes: u64,
    /// The real paths of the folders that are being listed.
    above: Vec<PathBuf>,
}

/// `root` is a real path within the reach. Relative links within the tree stay links, and all others are followed.
pub(crate) fn list(root: &Path, reach: Option<&Reach>) -> Result<Vec<(PathBuf, Found)>, Unscanned> {
    let mut walk = Walk { reach, root, found: Vec::new(), bytes: 0, above: Vec::new() };
    walk.add_folder(Path::new(""), root)?;
    Ok(walk.found)
}

/// `path` is that below the root.
pub(crate) fn refusal(path: &Path, fault: ScanFault) -> Unscanned {
    let escaped = || path.as_os_str().as_encoded_bytes().escape_ascii().to_string();
    Unscanned { path: path.to_str().map_or_else(escaped, str::to_owned), fault }
}

impl Walk<'_> {
    fn add_folder(&mut self, folder: &Path, real: &Path) -> Result<(), Unscanned> {
        if self.above.len() > TREE_DEPTH_MAX {
            return Err(refusal(Path::new(""), ScanFault::Deep));
        }
        let unlisted = |error: io::Error| refusal(folder, ScanFault::Unlisted(error.kind()));
        let entries = fs_err::read_dir(real).map_err(unlisted)?.take(TREE_ENTRIES_MAX + 2);
        let mut entries = entries.collect::<Result<Vec<_>, _>>().map_err(unlisted)?;
        entries.sort_by_cached_key(fs_err::DirEntry::file_name);

        self.above.push(real.to_owned());
        for entry in entries.iter().filter(|entry| entry.file_name() != GIT) {
            if self.found.len() >= TREE_ENTRIES_MAX {
                return Err(refusal(Path::new(""), ScanFault::ManyEntries));
            }
            let path = folder.join(entry.file_name());
            let metadata = entry.metadata().map_err(|error| unreadable(&path, Unreadable::of(&error)))?;
            if metadata.is_symlink() {
                self.add_link(path, &entry.path())?;
            } else {
                self.add(path, entry.path(), &metadata)?;
            }
        }
        self.above.pop();
        Ok(())
    }

    fn add(&mut self, path: PathBuf, real: PathBuf, metadata: &Metadata) -> Result<(), Unscanned> {
        if metadata.is_dir() {
            self.found.push((path.clone(), Found::Folder));
            return self.add_folder(&path, &real);
        }
        if !metadata.is_file() {
            return Err(unreadable(&path, Unreadable::NotRegular));
        }
        if metadata.len() > FILE_BYTES_MAX {
            return Err(refusal(&path, ScanFault::LargeFile));
        }
        self.bytes += metadata.len();
        if self.bytes > TREE_BYTES_MAX {
            return Err(refusal(Path::new(""), ScanFault::LargeTree));
        }
        self.found.push((path, Found::File(real, Stamp::of(metadata))));
        Ok(())
    }

    fn add_link(&mut self, path: PathBuf, link: &Path) -> Result<(), Unscanned> {
        let failed = |error: io::Error| unreadable(&path, Unreadable::of(&error));
        self.reach.map(|reach| reach.leads(link)).transpose().map_err(failed)?;
        let target = fs_err::read_link(link).map_err(failed)?;
        let real = fs_err::canonicalize(link).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => unreadable(&path, Unreadable::NoTarget(target.clone())),
            _ => failed(error),
        })?;
        if self.above.iter().any(|above| above.starts_with(&real)) {
            return Err(refusal(&path, ScanFault::Loop));
        }

        if self.leads_within(&path, &target, &real) {
            self.found.push((path, Found::Link(target)));
            return Ok(());
        }
        let metadata = fs_err::metadata(&real).map_err(failed)?;
        self.add(path, real, &metadata)
    }

    /// Whether the link leads to the same file in a copy of the tree. A `..` behind a name could pass through another link.
    fn leads_within(&self, link: &Path, target: &Path, real: &Path) -> bool {
        let mut place = link.parent().unwrap_or(link).to_owned();
        let mut has_name = false;
        for part in target.components() {
            match part {
                Component::CurDir => {}
                Component::ParentDir if !has_name && place.pop() => {}
                Component::Normal(name) if name != GIT => {
                    has_name = true;
                    place.push(name);
                }
                _ => return false,
            }
        }
        fs_err::canonicalize(self.root.join(place)).is_ok_and(|found| found == real)
    }
}

fn unreadable(path: &Path, reason: Unreadable) -> Unscanned {
    refusal(path, ScanFault::Unreadable(reason))
}
