//! Hashes one file without holding it in memory.

use std::fs::Metadata;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use muster_cloudinit::content::{Content, ContentHash, FILE_BYTES_MAX};
use muster_compile::files::Oddity;
use sha2::{Digest as _, Sha256};

const BUFFER_BYTES: u64 = 64 << 10;

/// All that a scan needs to know about the bytes of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Hashed {
    pub(crate) content: Content,
    pub(crate) is_program: bool,
    pub(crate) oddity: Option<Oddity>,
}

/// What changes when a file is written or replaced. Times are in nanoseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) size: u64,
    pub(crate) inode: u64,
    pub(crate) modified_ns: i128,
    pub(crate) changed_ns: i128,
}

impl Stamp {
    pub(crate) fn of(metadata: &Metadata) -> Self {
        let time = |seconds: i64, nanoseconds: i64| i128::from(seconds) * 1_000_000_000 + i128::from(nanoseconds);
        Self {
            size: metadata.len(),
            inode: metadata.ino(),
            modified_ns: time(metadata.mtime(), metadata.mtime_nsec()),
            changed_ns: time(metadata.ctime(), metadata.ctime_nsec()),
        }
    }
}

/// Also returns the stamp that the file has afterwards. A file that grows past the limit is `FileTooLarge`.
pub(crate) fn hash(path: &Path) -> io::Result<(Hashed, Stamp)> {
    let file = fs_err::File::open(path)?;
    let mut buffer = Vec::with_capacity(64 << 10);
    (&file).take(BUFFER_BYTES).read_to_end(&mut buffer)?;
    let is_program = muster_recipe::is_program(&buffer);
    let oddity = Oddity::of(&buffer);

    let mut hash = Sha256::new();
    let mut size = 0;
    while !buffer.is_empty() {
        hash.update(&buffer);
        size += buffer.len() as u64;
        if size > FILE_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        buffer.clear();
        (&file).take(BUFFER_BYTES).read_to_end(&mut buffer)?;
    }
    let content = Content { hash: ContentHash(hash.finalize().into()), size };
    Ok((Hashed { content, is_program, oddity }, Stamp::of(&file.metadata()?)))
}
