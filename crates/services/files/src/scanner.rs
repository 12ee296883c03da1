//! Hashes the files and trees that are copied to nodes, and remembers where each content is.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, Cursor, Read};
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_cloudinit::content::{Content, ContentHash, Entry, EntryKind, FILE_BYTES_MAX, Manifest};
use muster_compile::files::{Root, Scan, ScanFault, Unreadable, Unscanned, Verified};

use crate::Reach;
use crate::hash_cache::HashCache;
use crate::hashing::{Hashed, Stamp};
use crate::walk::{self, Found, refusal};

#[derive(Default)]
pub(crate) struct Scanner {
    pub(crate) hashes: HashCache,
    pub(crate) manifests: HashMap<Content, Arc<Manifest>>,
    places: HashMap<ContentHash, Place>,
}

#[derive(Clone)]
pub(crate) enum Place {
    File(PathBuf),
    Memory(Arc<[u8]>),
}

impl Scanner {
    pub(crate) fn with(hashes: HashCache) -> Self {
        Self { hashes, ..Self::default() }
    }

    /// `file` is a real path.
    pub(crate) fn scan_file(&mut self, file: &Path, stamp: Stamp, reach: Option<&Reach>) -> Result<Scan, Unscanned> {
        let hashed = self.hash(file.parent().unwrap_or(file), file, stamp, reach);
        let Hashed { content, is_program, oddity } = hashed.map_err(|fault| refusal(Path::new(""), fault))?;
        let oddities = oddity.map(|oddity| (content.hash, oddity)).into_iter().collect();
        Ok(Scan { root: Root { content, is_tree: false }, is_program, oddities })
    }

    /// `root` is a real path.
    pub(crate) fn scan_tree(&mut self, root: &Path, reach: Option<&Reach>) -> Result<Scan, Unscanned> {
        let mut entries = Vec::new();
        let mut oddities = BTreeMap::new();
        for (path, found) in walk::list(root, reach)? {
            let kind = match found {
                Found::Folder => EntryKind::Folder,
                Found::Link(target) => EntryKind::Link(target.into_os_string().into_vec()),
                Found::File(file, stamp) => {
                    let Hashed { content, is_program, oddity } =
                        self.hash(root, &file, stamp, reach).map_err(|fault| refusal(&path, fault))?;
                    oddities.extend(oddity.map(|oddity| (content.hash, oddity)));
                    EntryKind::File { content, is_program }
                }
            };
            entries.push(Entry { path: path.into_os_string().into_vec(), kind });
        }

        // A folder that is written meanwhile may list a name twice.
        let manifest = Manifest::new(entries);
        let manifest = manifest.map_err(|_| refusal(Path::new(""), ScanFault::Unlisted(io::ErrorKind::InvalidData)))?;
        let bytes = manifest.encode();
        let content = Content::of(&bytes);
        self.places.insert(content.hash, Place::Memory(bytes.into()));
        self.manifests.insert(content, Arc::new(manifest));
        Ok(Scan { root: Root { content, is_tree: true }, is_program: false, oddities })
    }

    pub(crate) fn place_of(&self, content: Content) -> Option<Place> {
        self.places.get(&content.hash).cloned()
    }

    fn hash(&mut self, folder: &Path, file: &Path, stamp: Stamp, reach: Option<&Reach>) -> Result<Hashed, ScanFault> {
        if stamp.size > FILE_BYTES_MAX {
            return Err(ScanFault::LargeFile);
        }
        let unreadable = |error: io::Error| ScanFault::Unreadable(Unreadable::of(&error));
        let hashed = self.hashes.table(folder).hash(file, stamp).map_err(unreadable)?;
        // The files that a version has whole are on the disk only while it is compiled.
        let place = if reach.is_some_and(|reach| reach.mounts) {
            Place::Memory(fs_err::read(file).map_err(unreadable)?.into())
        } else {
            Place::File(file.to_owned())
        };
        self.places.entry(hashed.content.hash).or_insert(place);
        Ok(hashed)
    }
}

impl Place {
    pub(crate) fn open(self, content: Content) -> io::Result<Box<dyn Read + Send>> {
        Ok(match self {
            Self::File(path) => {
                let complaint = format!("{} has changed since this command read it", path.display());
                Verified::boxed(fs_err::File::open(path)?, content, complaint)
            }
            Self::Memory(bytes) => {
                Verified::boxed(Cursor::new(bytes), content, "a file has changed while it was read".to_owned())
            }
        })
    }
}
