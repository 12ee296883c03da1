//! Reads the files that a cluster file refers to from the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_cloudinit::content::{Content, INLINE_BYTES_MAX, Manifest};
use muster_compile::files::{
    ContentSource, Files, FilesOrigin, Inline, InventoryMachine, READ_BYTES_MAX, Scan, Unlisted, Unreadable, Unscanned,
};
use parking_lot::Mutex;

use crate::ansible::UserMachine;
use crate::hash_cache::HashCache;
use crate::hashing::Stamp;
use crate::scanner::Scanner;
use crate::{KnownCopies, Reach};

/// The files of this machine, for one reading of a cluster file.
pub struct Disk {
    reach: Option<Reach>,
    known: Option<KnownCopies>,
    read: Mutex<BTreeMap<PathBuf, Vec<u8>>>,
    scanned: Mutex<BTreeMap<PathBuf, Scan>>,
    opened: Mutex<BTreeSet<Content>>,
    scanner: Mutex<Scanner>,
}

impl Disk {
    /// With `None`, the cluster file can refer to everything that this process can read.
    pub fn within(reach: Option<Reach>) -> Arc<dyn Files> {
        Self::shared(reach, None, HashCache::default())
    }

    /// The user's own files, whose hashes are remembered in the folder `cache` if that can be written.
    pub fn with_cache(cache: PathBuf) -> Arc<dyn Files> {
        Self::shared(None, None, HashCache::at(cache))
    }

    /// The files of a version or an upload that has its copies elsewhere.
    pub fn with_known(reach: Reach, known: KnownCopies) -> Arc<dyn Files> {
        Self::shared(Some(reach), Some(known), HashCache::default())
    }

    fn shared(reach: Option<Reach>, known: Option<KnownCopies>, hashes: HashCache) -> Arc<dyn Files> {
        let scanner = Mutex::new(Scanner::with(hashes));
        Arc::new(Self {
            reach,
            known,
            read: Mutex::default(),
            scanned: Mutex::default(),
            opened: Mutex::default(),
            scanner,
        })
    }

    fn reachable(&self, path: &Path) -> io::Result<PathBuf> {
        self.reach.as_ref().map_or_else(|| Ok(path.to_owned()), |reach| reach.leads(path))
    }

    /// The known copy at a path, with the place that it would have on the disk.
    fn known_at(&self, path: &Path) -> Option<(PathBuf, &Scan)> {
        let (known, reach) = self.known.as_ref().zip(self.reach.as_ref())?;
        let name = reach.name_of(path)?;
        known.scans.get(&name).map(|scan| (reach.root.join(name), scan))
    }

    fn known_in(&self, folder: &Path) -> impl Iterator<Item = &str> + use<'_> {
        let name = self.known.as_ref().and(self.reach.as_ref()).and_then(|reach| reach.name_of(folder));
        self.known.as_ref().zip(name).into_iter().flat_map(|(known, name)| known.names_in(&name))
    }

    fn scan_disk(&self, path: &Path, inline: Inline) -> Result<Option<(PathBuf, Scan)>, Unscanned> {
        let Ok(path) = self.reachable(path) else { return Ok(None) };
        let Ok(metadata) = path.metadata() else { return Ok(None) };
        let is_inline = || {
            let is_binary = || fs_err::read(&path).is_ok_and(|bytes| std::str::from_utf8(&bytes).is_err());
            !metadata.is_file() || metadata.len() <= INLINE_BYTES_MAX && (inline == Inline::All || !is_binary())
        };
        if !metadata.is_dir() && is_inline() {
            return Ok(None);
        }
        if let Some(scan) = self.scanned.lock().get(&path) {
            return Ok(Some((path, scan.clone())));
        }

        let Ok(real) = fs_err::canonicalize(&path) else { return Ok(None) };
        let mut scanner = self.scanner.lock();
        let scan = if metadata.is_dir() {
            scanner.scan_tree(&real, self.reach.as_ref())?
        } else {
            scanner.scan_file(&real, Stamp::of(&metadata), self.reach.as_ref())?
        };
        Ok(Some((path, scan)))
    }
}

impl ContentSource for Disk {
    fn open(&self, content: Content) -> io::Result<Box<dyn Read + Send>> {
        let place = self.scanner.lock().place_of(content);
        match (place, &self.known) {
            (Some(place), _) => place.open(content),
            (None, Some(known)) => known.source.open(content),
            (None, None) => Err(io::Error::new(io::ErrorKind::NotFound, "the cluster file does not refer to it")),
        }
    }

    fn bytes(&self, content: Content) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.open(content)?.read_to_end(&mut bytes)?;
        self.opened.lock().insert(content);
        Ok(bytes)
    }

    fn manifest(&self, content: Content) -> io::Result<Arc<Manifest>> {
        let mut scanner = self.scanner.lock();
        if let Some(manifest) = scanner.manifests.get(&content) {
            return Ok(Arc::clone(manifest));
        }
        let missing = || io::Error::new(io::ErrorKind::NotFound, "the cluster file does not refer to that tree");
        let manifest = self.known.as_ref().ok_or_else(missing)?.source.manifest(content)?;
        scanner.manifests.insert(content, Arc::clone(&manifest));
        Ok(manifest)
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
        let reason = |error: io::Error| Unreadable::of(&error);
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

    fn scan(&self, path: &Path, inline: Inline) -> Result<Option<Scan>, Unscanned> {
        let found = match self.known_at(path) {
            // A recipe may copy the same small file that a group has in its document.
            Some((_, Scan { root, .. }))
                if inline == Inline::All && !root.is_tree && root.content.size <= INLINE_BYTES_MAX =>
            {
                None
            }
            Some((place, scan)) => Some((place, scan.clone())),
            None => self.scan_disk(path, inline)?,
        };
        self.scanned.lock().extend(found.clone());
        Ok(found.map(|(_, scan)| scan))
    }

    fn scanned_so_far(&self) -> BTreeMap<PathBuf, Scan> {
        // Without the cache, the next command only takes longer.
        self.scanner.lock().hashes.save().ok();
        self.scanned.lock().clone()
    }

    fn opened_so_far(&self) -> BTreeSet<Content> {
        self.opened.lock().clone()
    }

    fn list(&self, path: &Path) -> Option<Result<Vec<String>, Unlisted>> {
        let mut names: BTreeSet<String> = self.known_in(path).map(str::to_owned).collect();
        let Some(folder) = self.reachable(path).ok().filter(|path| path.is_dir()) else {
            return (!names.is_empty()).then(|| Ok(names.into_iter().collect()));
        };
        let unreadable = |error: io::Error| Unlisted::Io(error.kind());
        let add = |entry: io::Result<fs_err::DirEntry>| -> Result<(), Unlisted> {
            names.insert(entry.map_err(unreadable)?.file_name().into_string().map_err(Unlisted::Name)?);
            Ok(())
        };
        let listed = fs_err::read_dir(folder).map_err(unreadable).and_then(|mut entries| entries.try_for_each(add));
        Some(listed.map(|()| names.into_iter().collect()))
    }

    fn is_file(&self, path: &Path) -> bool {
        self.reachable(path).is_ok_and(|path| path.is_file())
            || self.known_at(path).is_some_and(|(_, scan)| !scan.root.is_tree)
    }

    fn is_folder(&self, path: &Path) -> bool {
        self.reachable(path).is_ok_and(|path| path.is_dir())
            || self.known_at(path).is_some_and(|(_, scan)| scan.root.is_tree)
            || self.known_in(path).next().is_some()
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
