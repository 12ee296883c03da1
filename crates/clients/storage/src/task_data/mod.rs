//! Fetches the inputs of tasks through a cache on their node, and stores their outputs.

mod container_links;
mod placement;

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use futures_util::TryStreamExt as _;
use muster_aws::sha256_hex;
use muster_stdx::{FileLock, LockMode, append_private, create_private_dir};
use muster_types::Timestamp;

pub use self::container_links::ContainerFolder;
pub use self::placement::{InputTarget, files_below};
use crate::copy::abort_all;
use crate::{Connector, CopyOptions, Entry, Excludes, Kind, Result, StoragePath, copy};

/// A file of one item up to this size is not worth an entry of the cache.
const UNCACHED_BYTES_MAX: u64 = 1 << 20;

/// Which runs use an input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InputUse {
    OneItem,
    /// All items of an array, which must agree on its content.
    AllItems,
    Other,
}

/// The result of fetching an input.
#[derive(Debug, Default)]
pub struct Fetched {
    /// What is neither a file nor a folder.
    pub skipped: Vec<String>,
    /// A checksum of the content, for an input of all items.
    pub digest: Option<String>,
}

/// A folder with an entry for each version of an input: `HASH/data`, and the time of its last use.
pub struct InputCache {
    pub folder: PathBuf,
    /// Above this, the entries that were not used for the longest time are removed.
    pub bytes_max: u64,
}

fn here(path: &Path, connector: &Connector) -> Result<StoragePath> {
    connector.open(&crate::name::from_path(path), &crate::Access::default())
}

/// Writes an output, whatever the target has, and returns what it has skipped.
///
/// `omitted` are paths below `from` that are skipped. `journals` is a folder that later attempts of the task use again; nothing
/// incomplete stays at the target.
pub async fn store_output(
    from: &Path,
    omitted: &[String],
    target: &StoragePath,
    journals: &Path,
) -> Result<Vec<String>> {
    create_private_dir(journals)?;
    let (sources, salt) = ([here(from, &target.connector)?], hex::encode(rand::random::<[u8; 16]>()));
    let excludes = omitted.iter().map(|path| Excludes::literal(path)).collect();
    let options = CopyOptions { forces: true, excludes, ..CopyOptions::default() };
    let report = Box::pin(copy(&sources, target, &options, journals, &salt)).await;
    let aborted = abort_all(journals, target).await;
    fs_err::remove_dir(journals).ok();
    let mut report = report?;
    let mut skipped = std::mem::take(&mut report.skipped);
    skipped.extend(omitted.iter().map(|path| sources[0].join(path).location.to_string()));
    report.complete().and(aborted).map(|()| skipped)
}

/// Equal content has the same hash wherever it is stored, if its system has checksums. `None` if a change could go unnoticed.
fn hash(source: &StoragePath, entries: &[Entry]) -> Option<String> {
    // Within its second, a file can change without getting another time.
    let is_past = |time: Timestamp| time.as_second() < Timestamp::now().as_second();
    let line = |entry: &Entry| match &entry.md5 {
        Some(md5) => Some(format!("{:?} {} {md5}", entry.name, entry.size?)),
        None if entry.kind == Kind::File && entry.version.is_none() && !entry.modified.is_some_and(is_past) => None,
        None => Some(format!("{:?} {:?} {}", entry.name, source.location, entry.identity())),
    };
    Some(sha256_hex(entries.iter().map(line).collect::<Option<Vec<_>>>()?.join("\n").as_bytes()))
}

/// The checksum of an entry of the cache, which is computed once.
fn digest(folder: &Path) -> io::Result<String> {
    if let Ok(known) = fs_err::read_to_string(folder.join("digest")) {
        return Ok(known);
    }
    let line = |(path, name): (PathBuf, String)| Ok(format!("{name:?} {}\n", crate::local::md5(&path)?));
    let lines = files_below(&folder.join("data"))?.into_iter().map(line).collect::<io::Result<String>>()?;
    let digest = sha256_hex(lines.as_bytes());
    muster_stdx::write_atomic(&folder.join("digest"), digest.as_bytes(), 0o600)?;
    Ok(digest)
}

async fn download(source: &StoragePath, entry: &Entry, to: &Path) -> Result<()> {
    to.parent().map_or(Ok(()), fs_err::create_dir_all)?;
    let (_, mut content) = source.stream(entry).await?;
    let mut file = fs_err::File::create(to)?;
    while let Some(piece) = content.try_next().await? {
        file.write_all(&piece)?;
    }
    Ok(placement::allow_execution(to)?)
}

impl InputCache {
    /// Asks the source for its version each time, which also checks that the task may read it.
    pub async fn fetch(&self, source: &StoragePath, target: InputTarget<'_>, used_by: InputUse) -> Result<Fetched> {
        let entry = source.stat().await?;
        let is_small = entry.kind == Kind::File && entry.size.is_some_and(|size| size <= UNCACHED_BYTES_MAX);
        if let (InputTarget::Own(to), InputUse::OneItem, true) = (target, used_by, is_small) {
            return Box::pin(download(source, &entry, to)).await.map(|()| Fetched::default());
        }
        let mut entries = if entry.is_folder() { source.walk().await? } else { Vec::new() };
        entries.push(Entry { name: String::new(), ..entry });
        let hash = hash(source, &entries).unwrap_or_else(|| hex::encode(rand::random::<[u8; 32]>()));
        let (folder, size) = (self.folder.join(&hash), entries.iter().filter_map(|entry| entry.size).sum::<u64>());
        let lock = self.lock(&folder).await?;
        if !folder.join("data").exists() {
            self.make_room(size)?;
            let (new, journals) = (folder.join("new"), folder.join("uploads"));
            create_private_dir(&journals)?;
            lock.set_len(0)?;
            (&*lock).write_all(size.to_string().as_bytes())?;
            let (sources, target) = ([source.clone()], here(&new, &source.connector)?);
            Box::pin(copy(&sources, &target, &CopyOptions::default(), &journals, "")).await?.complete()?;
            fs_err::rename(new, folder.join("data"))?;
        }
        lock.set_modified(SystemTime::now())?;
        placement::place(&folder.join("data"), target, &source.location.to_string())?;
        let skipped = entries.iter().filter(|entry| ![Kind::File, Kind::Folder].contains(&entry.kind));
        Ok(Fetched {
            skipped: skipped.map(|entry| source.join(&entry.name).location.to_string()).collect(),
            digest: (used_by == InputUse::AllItems).then(|| digest(&folder)).transpose()?,
        })
    }

    /// Waits for other tasks that use this entry. The file contains the entry's size.
    async fn lock(&self, folder: &Path) -> Result<FileLock> {
        loop {
            create_private_dir(folder)?;
            let file = append_private(&folder.join("lock"))?;
            let file = tokio::task::spawn_blocking(move || FileLock::acquire(file, LockMode::Exclusive))
                .await
                .map_err(io::Error::other)??;
            // Otherwise the entry was removed meanwhile.
            if std::os::unix::fs::MetadataExt::nlink(&file.metadata()?) > 0 {
                return Ok(file);
            }
        }
    }

    fn make_room(&self, needed: u64) -> io::Result<()> {
        let mut entries = Vec::new();
        for folder in fs_err::read_dir(&self.folder)? {
            let folder = folder?.path();
            let (size, used) = (fs_err::read_to_string(folder.join("lock")), fs_err::metadata(folder.join("lock")));
            if let (Ok(Ok(size)), Ok(used)) = (size.map(|size| size.parse::<u64>()), used.and_then(|it| it.modified()))
            {
                entries.push((used, size, folder));
            }
        }
        entries.sort_unstable();
        let mut total = needed + entries.iter().map(|(_, size, _)| size).sum::<u64>();
        for (_, size, folder) in entries {
            let Ok(file) = File::open(folder.join("lock")) else { continue };
            if total > self.bytes_max
                && let Ok(Some(_lock)) = FileLock::try_acquire(file, LockMode::Exclusive)
            {
                // An entry that is half removed must not look complete.
                fs_err::rename(folder.join("data"), folder.join("old")).ok();
                fs_err::remove_dir_all(folder)?;
                total -= size;
            }
        }
        Ok(())
    }
}
