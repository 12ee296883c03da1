//! Creates the folder of a run with the files of its task, and keeps it if the run leaves files that were not stored.

use std::collections::HashSet;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};
use std::time::SystemTime;

use muster_stdx::{FileLock, LockMode};
use muster_sys::session::UserIds;
use muster_task::{BundledFile, DataFile, TaskSpec};
use tempfile::TempDir;

use crate::kept_folders::{self, Content, PREFIX, remove_old_folders, tree};

/// A kept folder loses larger inputs that the run has not changed, since each failed item would hold a copy.
const KEPT_INPUT_BYTES_MAX: u64 = 1 << 20;

/// The folder of one run. It is removed when this is dropped.
pub(crate) struct RunFolder {
    pub(crate) path: PathBuf,
    private: TempDir,
}

impl RunFolder {
    pub(crate) fn new<'a>(user: Option<&UserIds>, files: impl Iterator<Item = &'a BundledFile>) -> io::Result<Self> {
        remove_old_folders()?;
        let parent = kept_folders::parent();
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

    /// The files with their sizes and times of modification. Python writes its caches without being asked, so they are left out.
    pub(crate) fn files(&self) -> HashSet<(PathBuf, u64, Option<SystemTime>)> {
        let is_cache = |path: &Path| path.parent().is_some_and(|folder| folder.ends_with("__pycache__"));
        let files = tree(&self.path).filter(|(path, metadata)| metadata.is_file() && !is_cache(path));
        files.map(|(path, metadata)| (path, metadata.len(), metadata.modified().ok())).collect()
    }

    /// Keeps the folder also after the worker has ended, and returns its path.
    pub(crate) fn keep(self, inputs: &[DataFile], fetched_at: SystemTime, content: Content) -> String {
        for input in inputs {
            // Only an entry of the folder itself is removed, since a deeper path could lead through a link.
            let top = Path::new(&input.path).components().find(|part| matches!(part, Component::Normal(_)));
            let Some(path) = top.map(|top| self.path.join(top)) else { continue };
            if unchanged_bytes(&path, fetched_at).is_some_and(|bytes| bytes > KEPT_INPUT_BYTES_MAX) {
                fs_err::remove_file(&path).or_else(|_| fs_err::remove_dir_all(&path)).ok();
            }
        }
        kept_folders::mark(&self.private.keep(), content);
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
    tree(top).map(|(_, metadata)| metadata.modified().is_ok_and(|time| time <= since).then_some(metadata.len())).sum()
}
