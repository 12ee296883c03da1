//! Reads the files that a cluster file refers to from the disk.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_compile::files::{Files, FilesOrigin, InventoryMachine, READ_BYTES_MAX, Unlisted, Unreadable};
use parking_lot::Mutex;

use crate::Reach;
use crate::ansible::UserMachine;

/// The files of this machine, for one reading of a cluster file.
pub struct Disk {
    reach: Option<Reach>,
    read: Mutex<BTreeMap<PathBuf, Vec<u8>>>,
}

impl Disk {
    /// With `None`, the cluster file can refer to everything that this process can read.
    pub fn within(reach: Option<Reach>) -> Arc<dyn Files> {
        Arc::new(Self { reach, read: Mutex::default() })
    }

    fn reachable(&self, path: &Path) -> io::Result<PathBuf> {
        self.reach.as_ref().map_or_else(|| Ok(path.to_owned()), |reach| reach.leads(path))
    }
}

impl Files for Disk {
    fn origin(&self) -> FilesOrigin {
        match &self.reach {
            None => FilesOrigin::User,
            Some(reach) if reach.mounts => FilesOrigin::Stored,
            Some(_) => FilesOrigin::Uploaded,
        }
    }

    fn read(&self, path: &Path) -> Result<Vec<u8>, Unreadable> {
        let reason = |error: io::Error| match error.kind() {
            io::ErrorKind::NotFound => Unreadable::Missing,
            kind => Unreadable::Io(kind),
        };
        let path = &self.reachable(path).map_err(reason)?;
        let metadata = path.metadata().map_err(|error| match fs_err::read_link(path) {
            Ok(target) if error.kind() == io::ErrorKind::NotFound => Unreadable::NoTarget(target),
            _ => reason(error),
        })?;
        if !metadata.is_file() {
            return Err(Unreadable::NotRegular);
        }
        if metadata.len() > READ_BYTES_MAX {
            return Err(Unreadable::TooLarge);
        }
        let bytes = fs_err::read(path).map_err(reason)?;
        self.read.lock().insert(path.to_owned(), bytes.clone());
        Ok(bytes)
    }

    fn read_so_far(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        self.read.lock().clone()
    }

    fn list(&self, path: &Path) -> Option<Result<Vec<String>, Unlisted>> {
        let path = self.reachable(path).ok().filter(|path| path.is_dir())?;
        let unreadable = |error: io::Error| Unlisted::Io(error.kind());
        let name = |entry: io::Result<fs_err::DirEntry>| {
            entry.map_err(unreadable)?.file_name().into_string().map_err(Unlisted::Name)
        };
        Some(fs_err::read_dir(path).map_err(unreadable).and_then(|entries| entries.map(name).collect()))
    }

    fn is_file(&self, path: &Path) -> bool {
        self.reachable(path).is_ok_and(|path| path.is_file())
    }

    fn is_folder(&self, path: &Path) -> bool {
        self.reachable(path).is_ok_and(|path| path.is_dir())
    }

    fn real_path(&self, path: &Path) -> io::Result<PathBuf> {
        self.reachable(path).and_then(fs_err::canonicalize)
    }

    fn absolute(&self, path: &Path) -> io::Result<PathBuf> {
        std::path::absolute(path)
    }

    fn original_place(&self, path: PathBuf) -> PathBuf {
        self.reach.as_ref().filter(|reach| reach.mounts).map(|reach| reach.outside(&path)).unwrap_or(path)
    }

    fn mountable(&self, path: &Path) -> Result<PathBuf, String> {
        // The error does not name the path, since messages show it as the file has it.
        match self.original_place(path.to_owned()).canonicalize() {
            Ok(folder) if folder.is_dir() => Ok(folder),
            Ok(_) => Err("it is not a folder".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }

    fn inventory_machine(&self, inventory: &Path) -> Arc<dyn InventoryMachine> {
        Arc::new(UserMachine::new(self.reach.is_none().then(|| inventory.to_owned())))
    }
}

impl std::fmt::Debug for Disk {
    /// Leaves out the files, which may be secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Disk").field("reach", &self.reach).finish_non_exhaustive()
    }
}
