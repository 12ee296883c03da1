//! Remembers the hashes of files between commands, so that an unchanged tree is not read again.
//!
//! Each folder that is scanned has one file of fixed records, followed by their checksum. Whatever goes wrong with such
//! a file is only a miss.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use muster_cloudinit::content::{Content, ContentHash};
use muster_compile::files::Oddity;
use sha2::{Digest as _, Sha256};

use crate::hashing::{self, Hashed, Stamp};

/// Part of every key, so that records with another meaning are never found.
const FORMAT: &[u8] = b"muster-hashes-1";
const HASH_BYTES: usize = 32;
/// The key, the hash, whether it is a program, and its oddity.
const RECORD_BYTES: usize = 2 * HASH_BYTES + 2;
/// The records of other files and of former contents are dropped when there are more.
const UNUSED_MAX: usize = 10_000;
/// The file of a folder is deleted when it has not been written for so long.
const AGE_MAX: Duration = Duration::from_hours(90 * 24);
/// Within one tick of the file system's clock, a second write leaves the same stamp. Some count only every other second.
const FINE_TICK_NS: i128 = 50_000_000;
const COARSE_TICK_NS: i128 = 3_000_000_000;

type Key = [u8; HASH_BYTES];

#[derive(Default)]
pub(crate) struct HashCache {
    /// With `None`, nothing outlasts the command.
    place: Option<PathBuf>,
    /// By their folders.
    tables: HashMap<PathBuf, Table>,
}

#[derive(Default)]
pub(crate) struct Table {
    unused: HashMap<Key, Hashed>,
    used: HashMap<Key, Hashed>,
    is_changed: bool,
}

impl HashCache {
    pub(crate) fn at(place: PathBuf) -> Self {
        Self { place: Some(place), tables: HashMap::new() }
    }

    pub(crate) fn table(&mut self, folder: &Path) -> &mut Table {
        let place = self.place.as_deref();
        self.tables.entry(folder.to_owned()).or_insert_with(|| {
            let stored = place.and_then(|place| fs_err::read(file_of(place, folder)).ok());
            Table { unused: stored.and_then(|bytes| decode(&bytes)).unwrap_or_default(), ..Table::default() }
        })
    }

    pub(crate) fn save(&self) -> io::Result<()> {
        let mut changed = self.tables.iter().filter(|(_, table)| table.is_changed).peekable();
        let Some(place) = self.place.as_ref().filter(|_| changed.peek().is_some()) else { return Ok(()) };
        muster_stdx::create_private_dir(place)?;
        for (folder, table) in changed {
            muster_stdx::write_whole(&file_of(place, folder), &table.encode(), 0o600)?;
        }

        for entry in fs_err::read_dir(place)? {
            let entry = entry?;
            if entry.metadata()?.modified()?.elapsed().is_ok_and(|age| age > AGE_MAX) {
                fs_err::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}

impl Table {
    /// Reads the file unless it is known with this stamp.
    pub(crate) fn hash(&mut self, path: &Path, stamp: Stamp) -> io::Result<Hashed> {
        let key = key_of(path, stamp);
        if let Some(known) = self.unused.remove(&key).or_else(|| self.used.get(&key).copied()) {
            self.used.insert(key, known);
            return Ok(Hashed { content: Content { size: stamp.size, ..known.content }, ..known });
        }

        let is_settled = is_settled(stamp, SystemTime::now());
        let (hashed, after) = hashing::hash(path)?;
        if is_settled && after == stamp && hashed.content.size == stamp.size {
            self.used.insert(key, hashed);
            self.is_changed = true;
        }
        Ok(hashed)
    }

    fn encode(&self) -> Vec<u8> {
        let unused = self.unused.iter().filter(|_| self.unused.len() <= UNUSED_MAX);
        let mut bytes = Vec::new();
        for (key, Hashed { content, is_program, oddity }) in self.used.iter().chain(unused) {
            let oddity = Oddity::ALL.iter().zip(1_u8..).find(|(known, _)| Some(**known) == *oddity);
            bytes.extend_from_slice(key);
            bytes.extend_from_slice(&content.hash.0);
            bytes.extend([u8::from(*is_program), oddity.map_or(0, |(_, number)| number)]);
        }
        let checksum = Content::of(&bytes).hash;
        bytes.extend(checksum.0);
        bytes
    }
}

/// The sizes are part of the keys, and are 0 here.
fn decode(bytes: &[u8]) -> Option<HashMap<Key, Hashed>> {
    let (records, checksum) = bytes.split_last_chunk::<HASH_BYTES>()?;
    if Content::of(records).hash.0 != *checksum {
        return None;
    }
    let record = |record: &[u8]| {
        let (key, rest) = record.split_first_chunk::<HASH_BYTES>()?;
        let (hash, &[is_program, oddity]) = rest.split_first_chunk::<HASH_BYTES>()? else { return None };
        let oddity = usize::from(oddity).checked_sub(1).and_then(|at| Oddity::ALL.get(at).copied());
        let content = Content { hash: ContentHash(*hash), size: 0 };
        Some((*key, Hashed { content, is_program: is_program == 1, oddity }))
    };
    records.chunks(RECORD_BYTES).map(record).collect()
}

/// Whether any later write gives the file another stamp.
fn is_settled(stamp: Stamp, now: SystemTime) -> bool {
    let now = now.duration_since(SystemTime::UNIX_EPOCH).ok().and_then(|time| i128::try_from(time.as_nanos()).ok());
    let tick = if stamp.changed_ns % 10_000_000 == 0 { COARSE_TICK_NS } else { FINE_TICK_NS };
    now.is_some_and(|now| stamp.changed_ns.max(stamp.modified_ns) + tick < now)
}

fn key_of(path: &Path, Stamp { size, inode, modified_ns, changed_ns }: Stamp) -> Key {
    let mut key = Sha256::new();
    key.update(FORMAT);
    key.update(size.to_be_bytes());
    key.update(inode.to_be_bytes());
    key.update(modified_ns.to_be_bytes());
    key.update(changed_ns.to_be_bytes());
    key.update(path.as_os_str().as_encoded_bytes());
    key.finalize().into()
}

fn file_of(place: &Path, folder: &Path) -> PathBuf {
    place.join(Content::of(folder.as_os_str().as_encoded_bytes()).hash.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: Stamp = Stamp { size: 11, inode: 7, modified_ns: 1, changed_ns: 1 };

    #[test]
    fn a_known_file_is_not_read_unless_its_stamp_differs_or_the_cache_is_damaged() {
        let place = tempfile::tempdir().unwrap();
        let (folder, missing) = (Path::new("/no/such"), Path::new("/no/such/file"));
        let known =
            Hashed { content: Content::of(b"#!/bin/sh\r\n"), is_program: true, oddity: Some(Oddity::CrlfShellScript) };
        let mut cache = HashCache::at(place.path().to_owned());
        let table = cache.table(folder);
        table.used.insert(key_of(missing, OLD), known);
        table.is_changed = true;
        cache.save().unwrap();

        let hash = |stamp| HashCache::at(place.path().to_owned()).table(folder).hash(missing, stamp).ok();
        assert_eq!(hash(OLD), Some(known));
        for other in [Stamp { size: 1, ..OLD }, Stamp { inode: 8, ..OLD }, Stamp { changed_ns: 2, ..OLD }] {
            assert_eq!(hash(other), None);
        }

        let file = file_of(place.path(), folder);
        let mut bytes = fs_err::read(&file).unwrap();
        bytes[HASH_BYTES] ^= 1;
        fs_err::write(file, bytes).unwrap();
        assert_eq!(hash(OLD), None);
    }

    #[test]
    fn a_file_that_has_just_changed_is_not_remembered() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(100);
        let changed_at = |changed_ns| is_settled(Stamp { changed_ns, ..OLD }, now);
        assert!(changed_at(99_000_000_001) && changed_at(96_000_000_000));
        assert!(!changed_at(99_990_000_001) && !changed_at(99_000_000_000) && !changed_at(101_000_000_001));
    }
}
