//! Cuts data into chunks by its content, so that an insertion changes only the chunks around it, and finds chunks by their hashes.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use fastcdc::v2020::FastCDC;
use parking_lot::{Condvar, Mutex};
use serde::{Deserialize, Serialize};

const BYTES_MIN: usize = 32 << 10;
/// Each node delays the next one by the time of one chunk.
const BYTES_AVERAGE: usize = 64 << 10;
pub(crate) const BYTES_MAX: usize = 256 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Chunk {
    pub(crate) hash: [u8; 32],
    pub(crate) size: u32,
}

impl Chunk {
    pub(crate) fn of(data: &[u8]) -> Self {
        let hash = digest(&SHA256, data).as_ref().try_into().expect("SHA-256 has 32 bytes");
        Self { hash, size: u32::try_from(data.len()).unwrap_or(u32::MAX) }
    }

    pub(crate) fn to_bytes(self) -> Vec<u8> {
        [&self.hash[..], &self.size.to_be_bytes()].concat()
    }

    pub(crate) fn read(input: &mut impl Read) -> io::Result<Self> {
        let (mut hash, mut size) = ([0; 32], [0; 4]);
        input.read_exact(&mut hash)?;
        input.read_exact(&mut size)?;
        let size = u32::from_be_bytes(size);
        if size as usize > BYTES_MAX { Err(io::ErrorKind::InvalidData.into()) } else { Ok(Self { hash, size }) }
    }

    /// `None` if the file has something else there.
    pub(crate) fn read_at(self, file: &File, offset: u64) -> Option<Vec<u8>> {
        let mut data = vec![0; self.size as usize];
        (file.read_exact_at(&mut data, offset).is_ok() && Self::of(&data) == self).then_some(data)
    }
}

pub(crate) fn cut(mut input: impl Read) -> io::Result<Vec<Chunk>> {
    const BUFFER_BYTES: usize = 16 * BYTES_MAX;
    let (mut chunks, mut buffer) = (Vec::new(), Vec::new());
    loop {
        input.by_ref().take((BUFFER_BYTES - buffer.len()) as u64).read_to_end(&mut buffer)?;
        let (is_last, mut start) = (buffer.len() < BUFFER_BYTES, 0);
        let cutter = FastCDC::new(&buffer, BYTES_MIN, BYTES_AVERAGE, BYTES_MAX);
        while start < buffer.len() && (is_last || start + BYTES_MAX <= buffer.len()) {
            let (_, end) = cutter.cut(start, buffer.len() - start);
            chunks.push(Chunk::of(&buffer[start..end]));
            start = end;
        }
        if is_last {
            return Ok(chunks);
        }
        buffer.drain(..start);
    }
}

/// The chunks of a file with their offsets.
pub(crate) fn with_offsets(chunks: &[Chunk]) -> impl Iterator<Item = (Chunk, u64)> {
    chunks.iter().scan(0, |end, chunk| Some((*chunk, std::mem::replace(end, *end + u64::from(chunk.size)))))
}

/// Where the content of some chunks is.
#[derive(Clone)]
pub(crate) enum Holder {
    Memory(Arc<[u8]>),
    /// The paths that a file has, one after the other.
    File(Arc<[PathBuf]>),
}

impl Holder {
    pub(crate) fn file(path: &Path) -> Self {
        Self::File([path.to_owned()].into())
    }
}

/// The chunks that this machine has.
#[derive(Default)]
pub(crate) struct Store {
    places: Mutex<Places>,
    changed: Condvar,
}

#[derive(Default)]
struct Places {
    known: HashMap<Chunk, (Holder, u64)>,
    /// No chunk will be added any more.
    is_complete: bool,
}

impl Store {
    pub(crate) fn add(&self, chunks: impl IntoIterator<Item = (Chunk, u64)>, holder: &Holder) {
        self.places.lock().known.extend(chunks.into_iter().map(|(chunk, offset)| (chunk, (holder.clone(), offset))));
        self.changed.notify_all();
    }

    pub(crate) fn contains(&self, chunk: Chunk) -> bool {
        self.places.lock().known.contains_key(&chunk)
    }

    /// The file that is expected to contain a chunk.
    pub(crate) fn path_of(&self, chunk: Chunk) -> Option<PathBuf> {
        match self.places.lock().known.get(&chunk)? {
            (Holder::File(paths), _) => paths.last().cloned(),
            (Holder::Memory(_), _) => None,
        }
    }

    /// `None` if it is not known, or if its file has changed.
    pub(crate) fn get(&self, chunk: Chunk) -> Option<Vec<u8>> {
        let (holder, offset) = self.places.lock().known.get(&chunk)?.clone();
        match holder {
            Holder::Memory(all) => Some(all.get(usize::try_from(offset).ok()?..)?.get(..chunk.size as usize)?.to_vec()),
            Holder::File(paths) => paths.iter().find_map(|path| chunk.read_at(&File::open(path).ok()?, offset)),
        }
    }

    pub(crate) fn complete(&self) {
        self.places.lock().is_complete = true;
        self.changed.notify_all();
    }

    /// Returns whether the chunk is known now, or will never be.
    pub(crate) fn wait(&self, chunk: Chunk, limit: Duration) -> bool {
        let is_open = |places: &mut Places| !places.is_complete && !places.known.contains_key(&chunk);
        !self.changed.wait_while_for(&mut self.places.lock(), is_open, limit).timed_out()
    }
}
