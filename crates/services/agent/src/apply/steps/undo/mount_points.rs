//! Keeps a mount from hiding what is in its folder, and makes that folder refuse writes while the mount is missing.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use muster_cloudinit::Mount;
use muster_sys::folder_flags::FolderFlags;
use serde::{Deserialize, Serialize};

use super::file_systems::{is_same_file, without_links};
use super::fstab::{self, fields};
use super::ledger::Ledger;
use crate::apply::steps::StepError;

/// A stored record. Later versions must be able to read it.
#[derive(Serialize, Deserialize)]
struct Covered {
    /// Without links.
    folder: PathBuf,
    /// When the cluster has last mounted it, or found it mounted. Older files have been hidden before.
    at: SystemTime,
    /// Whether the cluster takes the attribute *immutable* away when the mount leaves.
    owns_attribute: bool,
    /// The record outlasts its mount, so that a revert may hide the same files again.
    has_left: bool,
}

impl Ledger<'_> {
    /// Fails if the mount, which is not mounted now, would hide a file, another mount, or a folder that a process uses.
    pub(crate) fn check_mount_point(&self, mount: &Mount) -> Result<(), StepError> {
        let Some(folder) = self.folder_to_cover(mount) else { return Ok(()) };
        let covered = self.covered(&target_of(mount))?;
        let hides = |what: String| Err(StepError::MountHides { point: mount.point.clone(), what });

        if let Some(other) = mount_points().find(|other| other.starts_with(&folder) && *other != folder) {
            return hides(format!("the mount at {}", other.display()));
        }
        if let Some(file) = self.first_new_file(&folder, covered.as_ref().map(|covered| covered.at))? {
            return hides(format!("files such as {}", file.display()));
        }
        // A process that waits in the place of a missing mount could not write there.
        if covered.is_none_or(|covered| covered.has_left)
            && let Some(process) = process_in(&folder)
        {
            return hides(format!("a folder that the process {process} uses"));
        }
        Ok(())
    }

    /// Whether `protect_mount_point` has yet to run for this mount.
    pub(crate) fn lacks_protection(&self, mount: &Mount) -> Result<bool, StepError> {
        Ok(!self.is_protected(&target_of(mount))? && self.folder_to_cover(mount).is_some())
    }

    pub(super) fn is_protected(&self, target: &str) -> Result<bool, StepError> {
        Ok(self.covered(target)?.is_some_and(|covered| !covered.has_left))
    }

    /// Makes the folders below the mount immutable. Where that is impossible, `check_mount_point` finds what was written.
    pub(crate) fn protect_mount_point(&self, mount: &Mount) -> Result<(), StepError> {
        let Some(folder) = self.folder_to_cover(mount) else { return Ok(()) };
        let target = target_of(mount);
        let flags = FolderFlags::below_mounts(&folder).ok();
        let is_mutable = flags.as_ref().is_some_and(|flags| matches!(flags.is_immutable(), Ok(false)));
        let owns_attribute = is_mutable || self.covered(&target)?.is_some_and(|covered| covered.owns_attribute);

        self.put_record(&key(&target), &Covered { folder, at: SystemTime::now(), owns_attribute, has_left: false })?;
        if let Some(flags) = flags.filter(|_| owns_attribute) {
            match flags.set_immutable(true) {
                Ok(()) => flags.set_immutable_inside(true),
                Err(error) => tracing::info!(%error, point = mount.point, "a mount point cannot be made immutable"),
            }
        }
        Ok(())
    }

    pub(super) fn release_mount_point(&self, target: &str) -> Result<(), StepError> {
        let Some(covered) = self.covered(target)?.filter(|covered| !covered.has_left) else { return Ok(()) };
        if covered.owns_attribute
            && let Ok(flags) = FolderFlags::below_mounts(&covered.folder)
        {
            flags.set_immutable_inside(false);
            flags.set_immutable(false).map_err(StepError::write(&covered.folder))?;
        }
        self.put_record(&key(target), &Covered { owns_attribute: false, has_left: true, ..covered })
    }

    fn covered(&self, target: &str) -> Result<Option<Covered>, StepError> {
        self.record(&key(target))
    }

    /// `None` if the mount covers no folder, or takes its content from that folder, like an overlay.
    fn folder_to_cover(&self, mount: &Mount) -> Option<PathBuf> {
        if !self.machine.is_live() || fstab::is_swap(mount) {
            return None;
        }
        let point = PathBuf::from(target_of(mount));
        // Resolving links may wait for a file server.
        let is_mounted = mount_points().any(|other| other == point);
        let folder = if is_mounted { point.clone() } else { without_links(&point) };

        let mut sources = mount.options.split([',', '=', ':']).chain([mount.device.as_str()]).map(Path::new);
        let is_source = sources.any(|source| source.starts_with(&point) || source.starts_with(&folder));
        let is_bound_to_itself = !is_mounted && is_same_file(Path::new(&mount.device), &folder);
        (!is_source && !is_bound_to_itself && folder.parent().is_some()).then_some(folder)
    }

    /// Leaves out the files that the cluster has written, and that nobody has changed.
    fn first_new_file(&self, top: &Path, hidden_at: Option<SystemTime>) -> Result<Option<PathBuf>, StepError> {
        let mut folders = Vec::from_iter(top.is_dir().then(|| top.to_owned()));
        while let Some(folder) = folders.pop() {
            for entry in fs_err::read_dir(&folder).map_err(StepError::read(&folder))? {
                let path = entry.map_err(StepError::read(&folder))?.path();
                let found = fs_err::symlink_metadata(&path).map_err(StepError::read(&path))?;
                if found.is_dir() {
                    folders.push(path);
                } else if hidden_at.is_none_or(|hidden_at| changed_at(&found) > hidden_at)
                    && !self.file(&path)?.is_some_and(|file| file.is_new_and_unchanged())
                {
                    return Ok(Some(path));
                }
            }
        }
        Ok(None)
    }
}

fn key(target: &str) -> String {
    format!("mount point {target}")
}

fn target_of(mount: &Mount) -> String {
    fstab::target(fstab::line(mount).as_bytes()).unwrap_or_default()
}

/// Unlike the time of modification, no copy can set it back.
fn changed_at(found: &std::fs::Metadata) -> SystemTime {
    let seconds = Duration::from_secs(u64::try_from(found.ctime()).unwrap_or(0));
    SystemTime::UNIX_EPOCH + seconds + Duration::from_nanos(u64::try_from(found.ctime_nsec()).unwrap_or(0))
}

fn mount_points() -> impl Iterator<Item = PathBuf> {
    let table = fs_err::read("/proc/self/mountinfo").unwrap_or_default();
    let points = table.split(|byte| *byte == b'\n').filter_map(|line| fields(line).into_iter().nth(4));
    points.map(PathBuf::from).collect::<Vec<_>>().into_iter()
}

/// The id of a process that has its working folder or an open file there.
fn process_in(folder: &Path) -> Option<u32> {
    let uses_it = |id: &u32| {
        let process = PathBuf::from(format!("/proc/{id}"));
        let files = fs_err::read_dir(process.join("fd")).into_iter().flatten().flatten().map(|entry| entry.path());
        let mut used = files.chain([process.join("cwd")]).filter_map(|link| fs_err::read_link(link).ok());
        // A container has other folders under the same names.
        used.any(|path| path.starts_with(folder))
            && is_same_file(&process.join("root").join(folder.strip_prefix("/").unwrap_or(folder)), folder)
    };
    let entries = fs_err::read_dir("/proc").ok()?.flatten();
    let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    ids.filter(|id| *id != std::process::id()).find(uses_it)
}
