//! Stores the content that documents name by its hash. A file gets that name only after its hash has been verified.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use muster_api::content::Piece;
use muster_cloudinit::content::{Content, ContentHash, Manifest};
use muster_program::Room;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use crate::node::records;

/// Lists what the owner has asked about or sent for its next document, one [`Named`] in each line.
const EXPECTED: &str = "expected";
/// The extension of a file whose pieces are still arriving.
const PARTIAL: &str = "partial";

#[derive(Debug)]
pub(crate) struct ContentStore {
    folder: PathBuf,
    /// Held for each change of the folder.
    transfer: Mutex<Transfer>,
    /// What was needed at the last clean-up, if nothing has arrived since.
    tidied_for: Mutex<Option<BTreeSet<Named>>>,
}

/// What the owner has sent since it last asked what is missing.
#[derive(Debug, Default)]
struct Transfer {
    /// The length and the hash so far of each partial file.
    partial: BTreeMap<ContentHash, (u64, Sha256)>,
    /// The room that the disk had at first.
    room: Option<Room>,
}

/// Content that a document names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Named {
    File(ContentHash),
    /// A manifest with all its files.
    Tree(ContentHash),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ContentError {
    #[error("the files of the configuration do not fit on the disk of {}, which keeps a reserve", folder.display())]
    NoRoom { folder: PathBuf },
    #[error("a file of the configuration does not match its hash")]
    Mismatch,
    #[error("the earlier pieces of a file of the configuration have not arrived")]
    Gap,
    #[error("the node cannot store the files of the configuration")]
    Disk(#[from] io::Error),
}

impl ContentStore {
    /// Creates nothing yet.
    pub(crate) fn new(folder: PathBuf) -> Self {
        Self { folder, transfer: Mutex::default(), tidied_for: Mutex::default() }
    }

    pub(crate) fn exists(&self) -> bool {
        self.folder.exists()
    }

    pub(crate) fn path(&self, hash: ContentHash) -> PathBuf {
        self.folder.join(hash.to_string())
    }

    /// Reads no file. Whoever uses the content verifies it, and discards it if it is damaged.
    pub(crate) fn has(&self, content: Content) -> bool {
        self.path(content.hash).metadata().is_ok_and(|found| found.len() == content.size)
    }

    /// The owner's next question then finds it missing.
    pub(crate) fn discard(&self, hash: ContentHash) -> io::Result<()> {
        records::remove(&self.path(hash))
    }

    /// `None` if it is missing or damaged.
    pub(crate) fn manifest(&self, hash: ContentHash) -> io::Result<Option<Manifest>> {
        let bytes = match fs_err::read(self.path(hash)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => bytes?,
        };
        if Content::of(&bytes).hash != hash {
            return Ok(None);
        }
        Manifest::decode(&bytes).map(Some).map_err(io::Error::other)
    }

    /// Begins a transfer. What the node has of this content stays until the next document.
    pub(crate) fn missing(&self, named: &[Named]) -> io::Result<BTreeSet<ContentHash>> {
        let mut transfer = self.transfer.lock();
        self.end(&mut transfer)?;
        self.expect(named)?;

        let mut missing = BTreeSet::new();
        for &one in named {
            match one {
                Named::File(hash) => missing.extend((!self.path(hash).try_exists()?).then_some(hash)),
                Named::Tree(hash) => match self.manifest(hash)? {
                    Some(manifest) => missing.extend(manifest.contents().filter(|it| !self.has(*it)).map(|it| it.hash)),
                    None => {
                        self.discard(hash)?;
                        missing.insert(hash);
                    }
                },
            }
        }
        Ok(missing)
    }

    /// A request can be repeated. After a failure, no partial file is left.
    pub(crate) fn put(&self, pieces: &[Piece]) -> Result<(), ContentError> {
        let mut transfer = self.transfer.lock();
        self.tidied_for.lock().take();
        let hashes: Result<Vec<ContentHash>, _> = pieces.iter().map(|piece| piece.hash.parse()).collect();
        let hashes = hashes.map_err(|_| ContentError::Mismatch)?;
        self.expect(&hashes.iter().copied().map(Named::File).collect::<Vec<_>>())?;

        let result = hashes.into_iter().zip(pieces).try_for_each(|(hash, piece)| self.add(&mut transfer, hash, piece));
        if result.is_err() {
            self.end(&mut transfer)?;
        }
        result
    }

    fn add(&self, transfer: &mut Transfer, hash: ContentHash, piece: &Piece) -> Result<(), ContentError> {
        if self.has(Content { hash, size: piece.size }) {
            return Ok(());
        }
        let partial = self.path(hash).with_extension(PARTIAL);
        let room = Room::of(&self.folder)?;
        if piece.size - piece.offset > room.bytes || transfer.room.get_or_insert(room).is_used_up(&self.folder) {
            return Err(ContentError::NoRoom { folder: self.folder.clone() });
        }
        if piece.offset == 0 {
            records::remove(&partial)?;
            transfer.partial.insert(hash, (0, Sha256::new()));
        }

        let (length, sum) = transfer.partial.get_mut(&hash).ok_or(ContentError::Gap)?;
        let end = piece.offset + piece.bytes.len() as u64;
        if piece.offset != *length {
            return if end <= *length { Ok(()) } else { Err(ContentError::Gap) };
        }
        muster_stdx::append_private(&partial)?.write_all(&piece.bytes)?;
        sum.update(&piece.bytes);
        *length = end;
        if end < piece.size {
            return Ok(());
        }

        if ContentHash(sum.clone().finalize().into()) != hash {
            return Err(ContentError::Mismatch);
        }
        fs_err::rename(partial, self.path(hash))?;
        transfer.partial.remove(&hash);
        Ok(())
    }

    fn end(&self, transfer: &mut Transfer) -> io::Result<()> {
        let ended = std::mem::take(transfer);
        ended.partial.into_keys().try_for_each(|hash| records::remove(&self.path(hash).with_extension(PARTIAL)))
    }

    /// Takes content that the node has lost from a place where it is installed. `fill` returns whether that has it.
    pub(crate) fn take_back(
        &self,
        content: Content,
        fill: impl FnOnce(&std::fs::File) -> io::Result<bool>,
    ) -> io::Result<()> {
        let _transfer = self.transfer.lock();
        self.tidied_for.lock().take();
        muster_stdx::create_private_dir(&self.folder)?;
        if content.size > Room::of(&self.folder)?.bytes {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let file = tempfile::NamedTempFile::new_in(&self.folder)?;
        if fill(file.as_file())? {
            file.persist(self.path(content.hash))?;
        }
        Ok(())
    }

    fn expect(&self, named: &[Named]) -> io::Result<()> {
        if named.is_empty() {
            return Ok(());
        }
        let line = |one: &Named| match one {
            Named::File(hash) => format!("\nfile {hash}"),
            Named::Tree(hash) => format!("\ntree {hash}"),
        };
        let lines: Vec<String> = named.iter().map(line).collect();
        muster_stdx::create_private_dir(&self.folder)?;
        muster_stdx::append_private(&self.folder.join(EXPECTED))?.write_all(lines.concat().as_bytes())
    }

    /// When the document has arrived, or its content cannot.
    pub(crate) fn expect_nothing(&self) -> io::Result<()> {
        records::remove(&self.folder.join(EXPECTED))
    }

    /// A line that a crash has cut off only makes the owner send its content again.
    fn expected(&self) -> io::Result<BTreeSet<Named>> {
        let text = match fs_err::read(self.folder.join(EXPECTED)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
            text => text?,
        };
        let named = |line: &str| match line.split_once(' ')? {
            ("tree", hash) => hash.parse().ok().map(Named::Tree),
            (_, hash) => hash.parse().ok().map(Named::File),
        };
        Ok(String::from_utf8_lossy(&text).lines().filter_map(named).collect())
    }

    /// Deletes all that is neither expected nor `in_use`. That is asked last, since an expected document may just be arriving.
    pub(crate) fn tidy(&self, in_use: impl FnOnce() -> io::Result<Vec<Named>>) -> io::Result<()> {
        let transfer = self.transfer.lock();
        let mut named = self.expected()?;
        named.extend(in_use()?);
        let mut tidied_for = self.tidied_for.lock();
        if tidied_for.as_ref() == Some(&named) {
            return Ok(());
        }

        let mut kept = BTreeSet::new();
        for &one in &named {
            let (Named::File(hash) | Named::Tree(hash)) = one;
            kept.insert(hash);
            if let Named::Tree(_) = one
                && let Some(manifest) = self.manifest(hash)?
            {
                kept.extend(manifest.contents().map(|content| content.hash));
            }
        }

        self.delete_all_but(|path| {
            let hash = path.file_stem().and_then(|stem| stem.to_str()?.parse::<ContentHash>().ok());
            let is_abandoned = |hash: &ContentHash| path.extension().is_some() && !transfer.partial.contains_key(hash);
            hash.is_some_and(|hash| kept.contains(&hash) && !is_abandoned(&hash))
        })?;
        *tidied_for = Some(named);
        Ok(())
    }

    /// At the start of the agent, which cannot continue the transfers of its former process.
    pub(crate) fn delete_partial_files(&self) -> io::Result<()> {
        let _transfer = self.transfer.lock();
        if self.exists() { self.delete_all_but(|path| path.extension().is_none()) } else { Ok(()) }
    }

    fn delete_all_but(&self, is_kept: impl Fn(&Path) -> bool) -> io::Result<()> {
        for entry in fs_err::read_dir(&self.folder)? {
            let path = entry?.path();
            if !path.ends_with(EXPECTED) && !is_kept(&path) {
                records::remove(&path)?;
            }
        }
        Ok(())
    }
}
