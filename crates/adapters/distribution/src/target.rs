//! Compares the files of a node with the manifest, and changes them. A file gets its name when it is complete and on the disk.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use fs_err::os::unix::fs::OpenOptionsExt as _;
use muster_storage::Excludes;

use crate::chunks::Chunk;
use crate::manifest::{Content, Item};
use crate::message::Destination;
use crate::scan::below_top;

/// Up to this many files are flushed one by one; for more, the whole file system is.
const SINGLE_FLUSHES_MAX: usize = 32;

pub(crate) struct Target {
    folder: PathBuf,
    pub(crate) items: Vec<Item>,
}

impl Target {
    pub(crate) fn new(destination: &Destination, mut items: Vec<Item>) -> io::Result<Self> {
        let mut folder = match destination.folder.strip_prefix('~') {
            Some(rest) if rest.is_empty() || rest.starts_with('/') => {
                std::env::home_dir().unwrap_or_else(|| "/root".into()).join(rest.trim_start_matches('/'))
            }
            Some(_) => {
                return Err(io::Error::other(format!(
                    "{}: write the whole path of another user's home",
                    destination.folder
                )));
            }
            None => PathBuf::from(&destination.folder),
        };
        if let (Some(own), [only]) = (&destination.own_name, items.as_mut_slice())
            && only.content != Content::Folder
            && folder.join(&only.path).is_dir()
        {
            folder.push(std::mem::replace(&mut only.path, OsStr::from_bytes(own).into()));
        }
        Ok(Self { folder, items })
    }

    pub(crate) fn path(&self, item: &Item) -> PathBuf {
        self.folder.join(&item.path)
    }

    /// The same for each copy to this path, so that the next one continues it.
    pub(crate) fn partial_path(&self, item: &Item) -> PathBuf {
        let hash = Chunk::of(item.path.file_name().unwrap_or_default().as_bytes()).hash;
        self.path(item).with_file_name(format!(".muster-part-{}", hex::encode(&hash[..12])))
    }

    /// As in rsync, files with the same size and time count as equal.
    pub(crate) fn is_current(&self, item: &Item) -> bool {
        let path = self.path(item);
        match &item.content {
            Content::Folder => path.is_dir(),
            Content::Link(target) => fs_err::read_link(path).is_ok_and(|found| found == *target),
            Content::File(_) => fs_err::symlink_metadata(path).is_ok_and(|found| {
                found.is_file()
                    && (found.len(), found.mode() & 0o7777, found.modified().ok())
                        == (item.size(), item.mode, Some(item.modified))
            }),
            Content::Unavailable => true,
        }
    }

    /// Creates the folders that are missing, and returns them. Those that exist keep their mode and owner.
    pub(crate) fn make_folders(&self) -> io::Result<Vec<&Item>> {
        fs_err::create_dir_all(&self.folder)?;
        let mut made = Vec::new();
        for item in self.items.iter().filter(|item| item.content == Content::Folder && !self.is_current(item)) {
            let path = self.path(item);
            if fs_err::symlink_metadata(&path).is_ok() {
                fs_err::remove_file(&path)?;
            }
            fs_err::create_dir(&path)?;
            fs_err::set_permissions(path, Permissions::from_mode(item.mode | 0o700))?;
            made.push(item);
        }
        Ok(made)
    }

    /// Comes last, since new files change the time of a folder, and its mode may forbid them.
    pub(crate) fn finish_folders(&self, made: &[&Item]) -> io::Result<()> {
        made.iter().rev().try_for_each(|item| set_attributes(fs_err::File::open(self.path(item))?.file(), item))
    }

    pub(crate) fn make_link(&self, item: &Item, target: &Path) -> io::Result<()> {
        let partial = self.partial_path(item);
        fs_err::remove_file(&partial).ok();
        fs_err::os::unix::fs::symlink(target, &partial)?;
        self.rename(item)
    }

    /// Opens what an earlier copy has left, unless another user may have put it there, or a new file.
    pub(crate) fn open_partial(&self, item: &Item) -> io::Result<fs_err::File> {
        let (path, mut options) = (self.partial_path(item), fs_err::OpenOptions::new());
        options.read(true).write(true).mode(0o600).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK);
        let own = fs_err::metadata("/proc/self")?.uid();
        let is_own = |file: &fs_err::File| {
            file.metadata().is_ok_and(|found| found.is_file() && found.uid() == own && found.nlink() == 1)
        };
        let file = match options.open(&path).ok().filter(is_own) {
            Some(file) => file,
            None => {
                fs_err::remove_file(&path).ok();
                options.create_new(true).open(&path)?
            }
        };
        let busy = |_| io::Error::other(format!("another copy is writing {}", self.path(item).display()));
        file.file().try_lock().map_err(busy).map(|()| file)
    }

    /// Flushes complete files, and gives them their names.
    pub(crate) fn commit(&self, files: &[(&Item, fs_err::File)]) -> io::Result<()> {
        let mut flushed = HashSet::new();
        for (item, file) in files {
            file.set_len(item.size())?;
            set_attributes(file.file(), item)?;
        }
        for (_, file) in files {
            if files.len() <= SINGLE_FLUSHES_MAX {
                file.sync_all()?;
            } else if flushed.insert(file.metadata()?.dev()) {
                rustix::fs::syncfs(file.file())?;
            }
        }
        files.iter().try_for_each(|(item, _)| self.rename(item))
    }

    fn rename(&self, item: &Item) -> io::Result<()> {
        let (partial, path) = (self.partial_path(item), self.path(item));
        let result = match fs_err::rename(&partial, &path) {
            // A file that is a mount point can only be overwritten.
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => fs_err::copy(&partial, &path).map(drop),
            Err(error) if error.kind() == io::ErrorKind::IsADirectory => {
                Err(io::Error::other(format!("{} is a folder; remove it, or use --delete", path.display())))
            }
            result => return result,
        };
        fs_err::remove_file(partial).and(result)
    }

    /// What only the node has in the copied folders, content first. Excluded files stay, and links are not followed.
    pub(crate) fn extra(&self, excludes: &Excludes) -> io::Result<Vec<PathBuf>> {
        let wanted = self.items.iter().map(|item| (item.path.as_path(), &item.content)).collect();
        let mut search = Search { folder: &self.folder, wanted, excludes, extra: Vec::new() };
        for top in self.items.iter().filter(|item| below_top(&item.path).is_empty()) {
            if top.content == Content::Folder && self.is_current(top) {
                search.visit(&top.path)?;
            }
        }
        Ok(search.extra)
    }
}

struct Search<'a> {
    folder: &'a Path,
    wanted: std::collections::HashMap<&'a Path, &'a Content>,
    excludes: &'a Excludes,
    extra: Vec<PathBuf>,
}

impl Search<'_> {
    /// Returns whether something stays in the folder.
    fn visit(&mut self, folder: &Path) -> io::Result<bool> {
        let mut has_content = false;
        for child in fs_err::read_dir(self.folder.join(folder))? {
            let child = child?;
            let (path, is_folder) = (folder.join(child.file_name()), child.file_type()?.is_dir());
            let stays = match self.wanted.get(path.as_path()).copied() {
                _ if self.excludes.matches(below_top(&path), is_folder) => true,
                Some(Content::Unavailable) => true,
                Some(Content::Folder) if is_folder => self.visit(&path).map(|_| true)?,
                wanted if !is_folder => wanted.is_some(),
                _ => self.visit(&path)?,
            };
            has_content |= stays;
            self.extra.extend((!stays).then(|| child.path()));
        }
        Ok(has_content)
    }
}

fn set_attributes(file: &File, item: &Item) -> io::Result<()> {
    file.set_permissions(Permissions::from_mode(item.mode))?;
    file.set_modified(item.modified)
}
