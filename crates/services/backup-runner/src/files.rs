//! Examines, moves and removes files without following links.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::Metadata;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};

use muster_backup::Fault;
use muster_types::ByteSize;
use rustix::fs::{XattrFlags, lgetxattr, llistxattr, lremovexattr, lsetxattr};

use crate::programs;

/// The kernel's limit for an extended attribute, and for the list of their names.
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;
/// What other programs should still find free.
const SPARE_BYTES: u64 = 16 << 20;
pub(crate) const ACLS: [&str; 2] = ["system.posix_acl_access", "system.posix_acl_default"];

/// `None` only if there is no such file.
pub(crate) fn examine(path: &Path) -> io::Result<Option<Metadata>> {
    match fs_err::symlink_metadata(path) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        found => found.map(Some),
    }
}

pub(crate) fn is_folder(path: &Path) -> io::Result<bool> {
    Ok(examine(path)?.is_some_and(|found| found.is_dir()))
}

pub(crate) fn names_in(folder: &Path) -> io::Result<Vec<OsString>> {
    fs_err::read_dir(folder)?.map(|entry| Ok(entry?.file_name())).collect()
}

pub(crate) fn remove_all(path: &Path) -> io::Result<()> {
    match examine(path)? {
        Some(found) if found.is_dir() => fs_err::remove_dir_all(path),
        Some(_) => fs_err::remove_file(path),
        None => Ok(()),
    }
}

/// Where restic puts an absolute path when it restores into this folder.
pub(crate) fn below(folder: &Path, path: &Path) -> PathBuf {
    folder.join(path.strip_prefix("/").unwrap_or(path))
}

/// Resolves the links in a path whose end may not exist.
pub(crate) fn resolved(path: &Path) -> io::Result<PathBuf> {
    match (fs_err::canonicalize(path), path.parent().zip(path.file_name())) {
        (Err(error), Some((parent, name))) if error.kind() == io::ErrorKind::NotFound => {
            match fs_err::read_link(path) {
                Ok(target) => resolved(&parent.join(target)),
                Err(_) => Ok(resolved(parent)?.join(name)),
            }
        }
        (found, _) => found,
    }
}

pub(crate) fn free_bytes(folder: &Path) -> io::Result<u64> {
    let found = rustix::fs::statvfs(folder)?;
    Ok(found.f_bavail.saturating_mul(found.f_frsize).saturating_sub(SPARE_BYTES))
}

/// What is in use on the file systems of these paths.
pub(crate) fn used_bytes<'a>(paths: impl Iterator<Item = &'a PathBuf>) -> io::Result<u64> {
    let mut by_device = BTreeMap::new();
    for path in paths {
        let found = rustix::fs::statvfs(path)?;
        let used = found.f_blocks.saturating_sub(found.f_bfree).saturating_mul(found.f_frsize);
        by_device.insert(fs_err::metadata(path)?.dev(), used);
    }
    Ok(by_device.values().sum())
}

/// Whether the folder is missing, or has only what restic puts into a repository.
pub(crate) fn has_only_repository(folder: &Path) -> io::Result<bool> {
    const NAMES: [&str; 7] = ["config", "data", "index", "keys", "locks", "lost+found", "snapshots"];
    match examine(&resolved(folder)?)? {
        None => Ok(true),
        Some(found) if !found.is_dir() => Ok(false),
        Some(_) => {
            let names = names_in(folder)?;
            let has_keys = names.iter().all(|name| name == "lost+found") || is_folder(&folder.join("keys"))?;
            Ok(has_keys && names.iter().all(|name| NAMES.iter().any(|known| name == known)))
        }
    }
}

pub(crate) fn require_room(folder: &Path, bytes: u64, remedy: &str) -> Result<(), Fault> {
    let free = free_bytes(folder)?;
    if free >= bytes {
        return Ok(());
    }
    let cause = format!("{} has room for {}, but {} are needed", folder.display(), ByteSize(free), ByteSize(bytes));
    Err(Fault::new(cause, remedy))
}

/// Moves a file or folder to a free path, also on another file system. After a crash, one of the two is complete.
pub(crate) fn relocate(from: &Path, to: &Path) -> io::Result<()> {
    match fs_err::rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {}
        result => return result,
    }
    let partial = to.with_file_name(".muster-partial");
    copy_all(from, &partial)?;
    rustix::fs::sync();
    fs_err::rename(&partial, to)?;

    // The lower layer of an overlay cannot rename its folders.
    let copied = from.with_file_name(".muster-partial");
    remove_all(&copied)?;
    remove_all(if fs_err::rename(from, &copied).is_ok() { &copied } else { from })
}

/// Replaces `to`.
pub(crate) fn copy_all(from: &Path, to: &Path) -> io::Result<()> {
    remove_all(to)?;
    let mut copy = programs::command("cp");
    copy.arg("-aT").arg(from).arg(to);
    let finished = programs::run(copy)?;
    if finished.is_success() { Ok(()) } else { Err(io::Error::other(finished.first_error())) }
}

/// `None` also if the file system has no such attributes.
pub(crate) fn attribute(path: &Path, name: &OsStr) -> io::Result<Option<Vec<u8>>> {
    let mut buffer = Box::new_uninit_slice(ATTRIBUTE_BYTES_MAX);
    match lgetxattr(path, name, &mut buffer[..]) {
        Err(rustix::io::Errno::NODATA | rustix::io::Errno::NOTSUP) => Ok(None),
        read => Ok(Some(read?.0.to_vec())),
    }
}

pub(crate) fn set_attribute(path: &Path, name: &OsStr, value: &[u8]) -> io::Result<()> {
    let failed = |error| io::Error::other(format!("cannot set {} of {}: {error}", name.display(), path.display()));
    lsetxattr(path, name, value, XattrFlags::empty()).map_err(failed)
}

/// Gives a folder the owner, mode, ACLs and attributes of another one.
pub(crate) fn copy_metadata(from: &Path, to: &Path) -> io::Result<()> {
    let found = fs_err::symlink_metadata(from)?;
    lchown(to, Some(found.uid()), Some(found.gid()))?;
    for name in ACLS {
        if attribute(to, name.as_ref())?.is_some() {
            lremovexattr(to, name)?;
        }
    }
    let mut names = vec![0; ATTRIBUTE_BYTES_MAX];
    let length = llistxattr(from, &mut names[..]).unwrap_or_default();
    for name in names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty()).map(OsStr::from_bytes) {
        if let Some(value) = attribute(from, name)? {
            set_attribute(to, name, &value)?;
        }
    }
    fs_err::set_permissions(to, found.permissions())
}
