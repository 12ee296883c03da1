//! Keeps what was parsed from files for as long as they are unchanged, so that a thousand steps do not each read them.

use std::collections::HashMap;
use std::fmt;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;

/// File systems count time in steps of up to a second, and a second change within one step may leave the same stamp.
const STAMP_RESOLUTION: Duration = Duration::from_secs(2);

pub(in crate::apply::steps) struct FileCache<T>(Mutex<HashMap<PathBuf, Cached<T>>>);

struct Cached<T> {
    /// `None` if a change might not show in it. The content is then compared.
    stamp: Option<Stamp>,
    content: Option<Vec<u8>>,
    value: Arc<T>,
}

/// Differs after each change of a file. Unlike the time of modification, no program can set that of the inode's change.
#[derive(PartialEq)]
struct Stamp {
    device: u64,
    inode: u64,
    bytes: u64,
    changed: SystemTime,
}

impl<T> FileCache<T> {
    /// `read` returns `None` for a file that does not exist. `update` gets the former value with the former and the new
    /// content. It returns false if the file has to be parsed anew.
    pub(in crate::apply::steps) fn get<E>(
        &self,
        path: &Path,
        read: impl FnOnce() -> Result<Option<Vec<u8>>, E>,
        parse: impl FnOnce(Option<&[u8]>) -> T,
        update: impl FnOnce(&mut T, &[u8], &[u8]) -> bool,
    ) -> Result<Arc<T>, E> {
        self.get_at(SystemTime::now(), path, read, parse, update)
    }

    fn get_at<E>(
        &self,
        now: SystemTime,
        path: &Path,
        read: impl FnOnce() -> Result<Option<Vec<u8>>, E>,
        parse: impl FnOnce(Option<&[u8]>) -> T,
        update: impl FnOnce(&mut T, &[u8], &[u8]) -> bool,
    ) -> Result<Arc<T>, E> {
        let stamp = Stamp::of(path).filter(|stamp| stamp.changed + STAMP_RESOLUTION < now);
        if let Some(known) = self.0.lock().get(path).filter(|known| stamp.is_some() && known.stamp == stamp) {
            return Ok(Arc::clone(&known.value));
        }

        let content = read()?;
        let mut known = self.0.lock().remove(path);
        let is_current = |known: &mut Cached<T>| match (Arc::get_mut(&mut known.value), &known.content, &content) {
            (_, former, _) if *former == content => true,
            (Some(value), Some(former), Some(new)) => update(value, former, new),
            _ => false,
        };
        let known = known.take_if(is_current);
        let value = known.map_or_else(|| Arc::new(parse(content.as_deref())), |known| known.value);
        self.0.lock().insert(path.to_owned(), Cached { stamp, content, value: Arc::clone(&value) });
        Ok(value)
    }
}

impl<T> Default for FileCache<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

/// The files may have hashes of passwords.
impl<T> fmt::Debug for FileCache<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FileCache")
    }
}

impl Stamp {
    fn of(path: &Path) -> Option<Self> {
        let found = fs_err::metadata(path).ok()?;
        let changed = Duration::new(found.ctime().try_into().ok()?, found.ctime_nsec().try_into().ok()?);
        Some(Self {
            device: found.dev(),
            inode: found.ino(),
            bytes: found.len(),
            changed: SystemTime::UNIX_EPOCH.checked_add(changed)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn a_file_is_parsed_once_and_each_change_is_noticed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("passwd");
        let (cache, reads, parses) = (FileCache::default(), Cell::new(0), Cell::new(0));
        let get = |now: SystemTime| {
            let read = || {
                reads.set(reads.get() + 1);
                Ok::<_, ()>(fs_err::read(&path).ok())
            };
            let parse = |content: Option<&[u8]>| {
                parses.set(parses.get() + 1);
                String::from_utf8_lossy(content.unwrap_or(b"none")).into_owned()
            };
            (cache.get_at(now, &path, read, parse, |_, _, _| false).unwrap().to_string(), reads.get(), parses.get())
        };
        let (start, later) = (SystemTime::now(), SystemTime::now() + Duration::from_hours(1));

        assert_eq!(get(start), ("none".to_owned(), 1, 1));
        fs_err::write(&path, "one").unwrap();
        assert_eq!(get(start), ("one".to_owned(), 2, 2));
        fs_err::write(&path, "two").unwrap();
        assert_eq!(get(start), ("two".to_owned(), 3, 3));
        assert_eq!(get(later), ("two".to_owned(), 4, 3));
        assert_eq!(get(later), ("two".to_owned(), 4, 3));
        fs_err::write(&path, "three").unwrap();
        assert_eq!(get(later), ("three".to_owned(), 5, 4));
    }
}
