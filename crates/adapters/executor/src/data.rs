//! Prepares the fetching of a run's inputs and the storing of its outputs. Both are done by this program in a process of their own,
//! which is limited and stopped like the task.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_sys::session::UserIds;
use muster_task::template::fill;
use muster_task::{DataFile, TaskSpec};
use tempfile::TempDir;

/// The program must fetch or store the files in `DATA_VARIABLE` for this command.
pub(crate) const DATA_COMMAND: &str = "task-data";
/// Arguments would show signed URLs to all users.
pub const DATA_VARIABLE: &str = "MUSTER_TASK_DATA";
/// Where the container of a run had its folder; empty for a run without one.
pub const MOUNT_VARIABLE: &str = "MUSTER_TASK_MOUNT";
const PREFIX: &str = "muster-task-";
/// Marks the folder of a run whose outputs were not stored.
const KEPT: &str = "kept";
const KEPT_DAYS: u64 = 30;

/// The folder of one run. It is removed when this is dropped.
pub(crate) struct RunFolder {
    pub(crate) path: PathBuf,
    private: TempDir,
}

impl RunFolder {
    /// Also removes the folders of workers that were killed, and kept ones that have expired.
    pub(crate) fn new(user: Option<&UserIds>) -> io::Result<Self> {
        let on_disk =
            Some(PathBuf::from("/var/tmp")).filter(|folder| folder.is_dir() && std::env::var_os("TMPDIR").is_none());
        let parent = on_disk.unwrap_or_else(std::env::temp_dir);
        for entry in fs_err::read_dir(&parent)?.flatten() {
            let name = entry.file_name();
            let worker =
                name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.split_once('-')?.0.parse::<u32>().ok());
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
        let (prefix, mode) = (format!("{PREFIX}{}-", std::process::id()), std::fs::Permissions::from_mode);
        let private = tempfile::Builder::new().prefix(&prefix).permissions(mode(0o700)).tempdir_in(parent)?;
        if let Some(user) = user {
            // The account may pass through the folder, in which only the worker writes.
            fs_err::os::unix::fs::chown(private.path(), None, Some(user.gid))?;
            fs_err::set_permissions(private.path(), mode(0o710))?;
        }
        let path = private.path().join("work");
        fs_err::create_dir(&path)?;
        // A container may run as any user.
        fs_err::set_permissions(&path, mode(0o777))?;
        Ok(Self { path, private })
    }

    /// Keeps the folder also after the worker has ended, and returns a line that says so.
    pub(crate) fn keep(self) -> String {
        // An empty file can also be created on most full disks.
        fs_err::write(self.private.keep().join(KEPT), "").ok();
        format!("the files of this run stay on its node for {KEPT_DAYS} days, in {}\n", self.path.display())
    }
}

/// The path of a run's folder in its container.
pub(crate) fn mount_point(spec: &TaskSpec) -> &str {
    spec.directory.as_deref().unwrap_or("/work")
}

/// The variable that lists these files, with the item filled in, and for one of many runs also as they were written.
pub(crate) fn variable(
    files: &[DataFile],
    item: Option<&str>,
    is_one_of_many: bool,
) -> Result<(String, String), Box<dyn std::error::Error>> {
    let mut filled = files.to_vec();
    for file in &mut filled {
        if let Some(item) = item {
            let mut words = fill(&[file.url.clone(), file.path.clone()], item)?;
            *file = DataFile { path: words.remove(1), url: words.remove(0) };
        }
        file.check()?;
    }
    let filled: Vec<_> = filled.iter().zip(files.iter().map(|file| is_one_of_many.then_some(file))).collect();
    Ok((DATA_VARIABLE.to_owned(), serde_json::to_string(&filled)?))
}
