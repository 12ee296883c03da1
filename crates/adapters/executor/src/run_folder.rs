//! Creates the folder of a run with the files of its task, and keeps it for a while if the run fails.

use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use muster_stdx::{FileLock, LockMode};
use muster_sys::session::UserIds;
use muster_task::{BundledFile, DataFile, TaskSpec};
use parking_lot::Mutex;
use tempfile::TempDir;

const PREFIX: &str = "muster-task-";
/// Marks the folder of a failed run.
const KEPT: &str = "kept";
pub(crate) const KEPT_DAYS: u64 = 30;
/// A kept folder loses larger inputs that the run has not changed, since each failed item would hold a copy.
const KEPT_INPUT_BYTES_MAX: u64 = 1 << 20;
const CLEANING_INTERVAL: Duration = Duration::from_mins(1);

/// The folder of one run. It is removed when this is dropped.
pub(crate) struct RunFolder {
    pub(crate) path: PathBuf,
    private: TempDir,
}

impl RunFolder {
    pub(crate) fn new<'a>(user: Option<&UserIds>, files: impl Iterator<Item = &'a BundledFile>) -> io::Result<Self> {
        let on_disk =
            Some(PathBuf::from("/var/tmp")).filter(|folder| folder.is_dir() && std::env::var_os("TMPDIR").is_none());
        let parent = on_disk.unwrap_or_else(std::env::temp_dir);
        remove_old_folders(&parent)?;
        let prefix = format!("{PREFIX}{}-", std::process::id());
        let private = tempfile::Builder::new().prefix(&prefix).permissions(mode(0o700)).tempdir_in(parent)?;
        let path = private.path().join("work");
        create_open_folder(&path)?;
        // Nobody else can enter the folder yet, so no link can redirect these files.
        for file in files {
            write(&path, file, user)?;
        }
        if let Some(user) = user {
            // The account may pass through the folder, in which only the worker writes.
            fs_err::os::unix::fs::chown(private.path(), None, Some(user.gid))?;
            fs_err::set_permissions(private.path(), mode(0o710))?;
        }
        Ok(Self { path, private })
    }

    /// Keeps the folder also after the worker has ended, and returns its path.
    pub(crate) fn keep(self, inputs: &[DataFile], fetched_at: SystemTime) -> String {
        for input in inputs {
            // Only an entry of the folder itself is removed, since a deeper path could lead through a link.
            let top = Path::new(&input.path).components().find(|part| matches!(part, Component::Normal(_)));
            let Some(path) = top.map(|top| self.path.join(top)) else { continue };
            if unchanged_bytes(&path, fetched_at).is_some_and(|bytes| bytes > KEPT_INPUT_BYTES_MAX) {
                fs_err::remove_file(&path).or_else(|_| fs_err::remove_dir_all(&path)).ok();
            }
        }
        // An empty file can also be created on most full disks.
        fs_err::write(self.private.keep().join(KEPT), "").ok();
        self.path.display().to_string()
    }
}

/// The path of a run's folder in its container.
pub(crate) fn mount_point(spec: &TaskSpec) -> &str {
    spec.directory.as_deref().unwrap_or("/work")
}

fn mode(bits: u32) -> std::fs::Permissions {
    std::fs::Permissions::from_mode(bits)
}

/// A container may run as any user.
fn create_open_folder(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    path.parent().map_or(Ok(()), create_open_folder)?;
    fs_err::create_dir(path)?;
    fs_err::set_permissions(path, mode(0o777))
}

fn write(folder: &Path, file: &BundledFile, user: Option<&UserIds>) -> io::Result<()> {
    let path = folder.join(&file.path);
    path.parent().map_or(Ok(()), create_open_folder)?;
    let mut written = fs_err::OpenOptions::new().write(true).create_new(true).open(&path)?;
    written.write_all(file.content.as_ref().map_or(&[], |content| &content.0))?;
    written.set_permissions(mode(if file.is_executable { 0o755 } else { 0o644 }))?;
    if let Some(user) = user {
        fs_err::os::unix::fs::chown(&path, Some(user.uid), Some(user.gid))?;
    }
    if file.is_executable {
        // A process that another slot is starting may have a copy of the descriptor, and Linux executes no file that is open for
        // writing. The first lock lasts until all copies are closed, and the second waits for that.
        drop(FileLock::acquire(written, LockMode::Exclusive)?.into_file());
        FileLock::acquire(fs_err::File::open(&path)?, LockMode::Shared)?;
    }
    Ok(())
}

/// The size of a file or a tree; `None` if anything in it was changed after this time.
fn unchanged_bytes(top: &Path, since: SystemTime) -> Option<u64> {
    let (mut bytes, mut paths) = (0, vec![top.to_owned()]);
    while let Some(path) = paths.pop() {
        let metadata = path.symlink_metadata().ok().filter(|it| it.modified().is_ok_and(|time| time <= since))?;
        bytes += metadata.len();
        if metadata.is_dir() {
            paths.extend(fs_err::read_dir(path).ok()?.flatten().map(|entry| entry.path()));
        }
    }
    Some(bytes)
}

/// Removes the folders of workers that were killed, and kept ones that have expired.
fn remove_old_folders(parent: &Path) -> io::Result<()> {
    static CLEANED_AT: Mutex<Option<Instant>> = Mutex::new(None);
    {
        let mut cleaned_at = CLEANED_AT.lock();
        if cleaned_at.is_some_and(|time| time.elapsed() < CLEANING_INTERVAL) {
            return Ok(());
        }
        *cleaned_at = Some(Instant::now());
    }
    for entry in fs_err::read_dir(parent)?.flatten() {
        let name = entry.file_name();
        let worker = name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.split_once('-')?.0.parse::<u32>().ok());
        let Some(worker) = worker else { continue };
        let is_over = match entry.path().join(KEPT).metadata().and_then(|mark| mark.modified()) {
            Ok(since) => since.elapsed().is_ok_and(|age| age > Duration::from_hours(24 * KEPT_DAYS)),
            Err(_) => !Path::new(&format!("/proc/{worker}")).exists(),
        };
        if is_over {
            // It may belong to another user.
            fs_err::remove_dir_all(entry.path()).ok();
        }
    }
    Ok(())
}
