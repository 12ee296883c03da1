//! Reads the files of the origin, and lists them with their chunks.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsString;
use std::fs::Metadata;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use muster_storage::Excludes;

use crate::chunks::{self, Holder, Store, with_offsets};
use crate::manifest::{Content, Item};

/// How often a file may change before it is left out.
const CHANGES_MAX: u32 = 3;

/// A file or folder of this machine.
pub struct Source {
    pub path: PathBuf,
    /// The name of the copy.
    pub name: OsString,
}

#[derive(Default)]
pub struct Sources {
    pub(crate) items: Vec<Item>,
    pub(crate) store: Store,
    /// Sockets and devices.
    pub skipped: Vec<PathBuf>,
    /// Files that are not copied, with the reason.
    pub failed: BTreeMap<PathBuf, String>,
}

struct Scanner<'a> {
    excludes: &'a Excludes,
    /// How often each file has changed during this copy.
    changes: &'a mut HashMap<PathBuf, u32>,
    found: Sources,
}

/// The part of an item's path that patterns are matched with: below the name of the copy.
pub(crate) fn below_top(path: &Path) -> &[u8] {
    let mut parts = path.components();
    parts.next();
    parts.as_path().as_os_str().as_bytes()
}

impl Sources {
    /// Links below a folder stay links.
    pub(crate) fn scan(
        sources: &[Source],
        excludes: &Excludes,
        changes: &mut HashMap<PathBuf, u32>,
    ) -> io::Result<Self> {
        let mut scanner = Scanner { excludes, changes, found: Self::default() };
        for Source { path, name } in sources {
            let path = fs_err::canonicalize(path)?;
            if path.is_dir() || !excludes.matches(path.file_name().unwrap_or_default().as_bytes(), false) {
                scanner.add(&path, Path::new(name))?;
            }
        }
        Ok(scanner.found)
    }

    pub fn files(&self) -> u64 {
        self.items.iter().filter(|item| matches!(item.content, Content::File(_))).count() as u64
    }

    pub fn bytes(&self) -> u64 {
        self.items.iter().map(Item::size).sum()
    }
}

impl Scanner<'_> {
    fn add(&mut self, path: &Path, to: &Path) -> io::Result<()> {
        let mut metadata = fs_err::symlink_metadata(path)?;
        let mut children = Vec::new();
        let content = if metadata.is_symlink() {
            fs_err::read_link(path).map(Content::Link)
        } else if metadata.is_dir() {
            fs_err::read_dir(path).and_then(Iterator::collect).map(|all| {
                children = all;
                Content::Folder
            })
        } else if metadata.is_file() {
            self.read(path, &mut metadata)
        } else {
            self.found.skipped.push(path.to_owned());
            return Ok(());
        };
        let content = content.unwrap_or_else(|error| {
            self.found.failed.insert(path.to_owned(), error.to_string());
            Content::Unavailable
        });
        // The copy belongs to the agent's user. That is root, whose rights a program of another user must not get.
        let mode = metadata.mode() & if metadata.is_file() && metadata.uid() != 0 { 0o1777 } else { 0o7777 };
        self.found.items.push(Item { path: to.to_owned(), mode, modified: metadata.modified()?, content });
        children.sort_by_key(fs_err::DirEntry::file_name);
        for child in children {
            let (to, is_folder) = (to.join(child.file_name()), child.file_type().is_ok_and(|kind| kind.is_dir()));
            if self.excludes.matches(below_top(&to), is_folder) {
                continue;
            }
            match self.add(&child.path(), &to) {
                // It was removed just now.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                result => result?,
            }
        }
        Ok(())
    }

    /// A file that only grows, such as a log, is copied with the size that it had at first.
    fn read(&mut self, path: &Path, before: &mut Metadata) -> io::Result<Content> {
        while self.changes.get(path).is_none_or(|count| *count < CHANGES_MAX) {
            let file = fs_err::File::open(path)?;
            *before = file.metadata()?;
            let chunks = chunks::cut((&file).take(before.len()))?;
            let after = file.metadata()?;
            if after.len() > before.len() || (after.len(), after.modified()?) == (before.len(), before.modified()?) {
                self.found.store.add(with_offsets(&chunks), &Holder::file(path));
                return Ok(Content::File(chunks));
            }
            *self.changes.entry(path.to_owned()).or_default() += 1;
        }
        Err(io::Error::other(format!("{} keeps changing while it is copied", path.display())))
    }
}
