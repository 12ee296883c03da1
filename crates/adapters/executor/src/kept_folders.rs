//! Marks the folders that runs leave on their node, and removes them when they are old or take too much space.

use std::cmp::Reverse;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

pub(crate) const PREFIX: &str = "muster-task-";
/// Marks a folder that outlasts its worker.
const KEPT: &str = "kept";
/// Marks a kept folder without results, and contains its size.
const DISPOSABLE: &str = "disposable";
pub(crate) const KEPT_DAYS: u64 = 30;
/// The limit for all disposable folders. They also get at most a quarter of the space that would be free without them.
const DISPOSABLE_BYTES_MAX: u64 = 10 << 30;
const CLEANING_INTERVAL: Duration = Duration::from_mins(1);
/// When this much was kept, the next cleaning does not wait for its interval.
const CLEANING_BYTES: u64 = 64 << 20;

/// The time of the last cleaning, and the bytes that were kept since then.
static CLEANED: Mutex<Option<(Instant, u64)>> = Mutex::new(None);

/// What a kept folder contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    /// The only copy of what a program has produced, which stays for the whole time.
    Results,
    /// Files that may explain a failure, which give way to newer ones.
    Evidence,
}

/// The folder that contains the folders of runs.
pub(crate) fn parent() -> PathBuf {
    let on_disk =
        Some(PathBuf::from("/var/tmp")).filter(|folder| folder.is_dir() && std::env::var_os("TMPDIR").is_none());
    on_disk.unwrap_or_else(std::env::temp_dir)
}

/// A file or a folder with everything below it. Follows no links, and leaves out what cannot be read.
pub(crate) fn tree(top: &Path) -> impl Iterator<Item = (PathBuf, std::fs::Metadata)> {
    let mut paths = vec![top.to_owned()];
    std::iter::from_fn(move || {
        loop {
            let path = paths.pop()?;
            let Ok(metadata) = path.symlink_metadata() else { continue };
            if metadata.is_dir() {
                paths.extend(fs_err::read_dir(&path).into_iter().flatten().flatten().map(|entry| entry.path()));
            }
            return Some((path, metadata));
        }
    })
}

fn bytes_on_disk(folder: &Path) -> u64 {
    tree(folder).map(|(_, metadata)| metadata.blocks() * 512).sum()
}

/// Empty marks can also be created on most full disks.
pub(crate) fn mark(folder: &Path, content: Content) {
    fs_err::write(folder.join(KEPT), "").ok();
    if content == Content::Evidence {
        let bytes = bytes_on_disk(folder);
        fs_err::write(folder.join(DISPOSABLE), bytes.to_string()).ok();
        if let Some((_, kept_bytes)) = CLEANED.lock().as_mut() {
            *kept_bytes += bytes;
        }
    }
}

/// Removes the folders of workers that were killed, and kept ones that have expired or exceed their space. Does nothing if that
/// was done recently.
pub fn remove_old_folders() -> io::Result<()> {
    {
        let mut cleaned = CLEANED.lock();
        if cleaned.is_some_and(|(time, bytes)| time.elapsed() < CLEANING_INTERVAL && bytes < CLEANING_BYTES) {
            return Ok(());
        }
        *cleaned = Some((Instant::now(), 0));
    }
    let parent = parent();
    let disk = nix::sys::statvfs::statvfs(&parent)?;
    clean(&parent, disk.blocks_available().saturating_mul(disk.fragment_size()))
}

fn clean(parent: &Path, free_bytes: u64) -> io::Result<()> {
    let (user, mut disposable) = (nix::unistd::geteuid().as_raw(), Vec::new());
    for entry in fs_err::read_dir(parent)?.flatten() {
        let (name, folder) = (entry.file_name(), entry.path());
        let worker = name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.split_once('-')?.0.parse::<u32>().ok());
        let Some(worker) = worker else { continue };
        let kept_since = folder.join(KEPT).metadata().and_then(|mark| mark.modified()).ok();
        let is_over = match kept_since {
            Some(since) => since.elapsed().is_ok_and(|age| age > Duration::from_hours(24 * KEPT_DAYS)),
            None => !Path::new(&format!("/proc/{worker}")).exists(),
        };
        if is_over {
            // It may belong to another user.
            fs_err::remove_dir_all(&folder).ok();
        } else if entry.metadata().is_ok_and(|metadata| metadata.is_dir() && metadata.uid() == user)
            && let Ok(size) = fs_err::read_to_string(folder.join(DISPOSABLE))
        {
            let bytes = size.parse::<u64>().unwrap_or_else(|_| bytes_on_disk(&folder));
            disposable.push((Reverse(kept_since), bytes, folder));
        }
    }

    disposable.sort();
    let mut used: u64 = disposable.iter().map(|(_, bytes, _)| bytes).sum();
    let limit = DISPOSABLE_BYTES_MAX.min(free_bytes.saturating_add(used) / 4);
    while used > limit
        && let Some((_, bytes, oldest)) = disposable.pop()
    {
        fs_err::remove_dir_all(oldest).ok();
        used -= bytes;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn the_oldest_evidence_gives_way_and_results_stay_until_they_expire() {
        let parent = tempfile::tempdir().unwrap();
        let kept = |days: u64, content| {
            let folder = parent.path().join(format!("{PREFIX}1-{days}"));
            fs_err::create_dir(&folder).unwrap();
            fs_err::write(folder.join("file"), vec![1; 1 << 20]).unwrap();
            mark(&folder, content);
            let since = SystemTime::now() - Duration::from_hours(24 * days);
            fs_err::File::open(folder.join(KEPT)).unwrap().file().set_modified(since).unwrap();
            folder
        };
        let folders = [
            kept(31, Content::Results),
            kept(3, Content::Results),
            kept(2, Content::Evidence),
            kept(1, Content::Evidence),
        ];
        clean(parent.path(), 1 << 40).unwrap();
        assert_eq!(folders.each_ref().map(|folder| folder.exists()), [false, true, true, true]);
        clean(parent.path(), 4 << 20).unwrap();
        assert_eq!(folders.each_ref().map(|folder| folder.exists()), [false, true, false, true]);
    }
}
