//! Writes complete files, and checks whether they are unchanged.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use muster_cloudinit::{FileStep, Followed, Owner};
use nix::fcntl::OFlag;
use nix::sys::statfs::{PROC_SUPER_MAGIC, SYSFS_MAGIC, TMPFS_MAGIC, statfs};

use super::account_files::Names;
use super::{StepError, originals};
use crate::apply::steps::context::Machine;
use crate::apply::steps::safe_path::{SafePath, dress};

const MODE_DEFAULT: u32 = 0o644;
/// Same limit as in the kernel.
const LINKS_MAX: usize = 40;
const COMPARE_BYTES: usize = 16 << 10;
/// Maximum size of a file that is read completely.
const READ_BYTES_MAX: u64 = 16 << 20;
/// A file name has at most 255 bytes, and a character at most 4.
const SCRAP_NAME_CHARACTERS: usize = 48;
/// Maximum number of entries in a folder that are checked for leftover temporary files.
const SCRAP_ENTRIES_MAX: usize = 10_000;

/// The ids of a file's owner; `None` leaves one unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ids {
    pub(crate) user: Option<u32>,
    pub(crate) group: Option<u32>,
}

impl Ids {
    /// The user that runs the agent, normally root.
    pub(crate) fn own() -> Self {
        Self { user: Some(nix::unistd::geteuid().as_raw()), group: Some(nix::unistd::getegid().as_raw()) }
    }

    pub(crate) fn are(self, found: &std::fs::Metadata) -> bool {
        self.user.is_none_or(|user| user == found.uid()) && self.group.is_none_or(|group| group == found.gid())
    }
}

pub(crate) fn ids(machine: &Machine, owner: Option<&Owner>) -> Result<Ids, StepError> {
    let Some(owner) = owner else { return Ok(Ids::own()) };
    let names = Names::load(machine)?;
    let user = owner
        .user
        .as_deref()
        .map(|user| names.user_number(user).ok_or_else(|| StepError::NoUser { user: user.to_owned() }));
    let group = owner
        .group
        .as_deref()
        .map(|group| names.group_number(group).ok_or_else(|| StepError::NoGroup { group: group.to_owned() }));
    Ok(Ids { user: user.transpose()?, group: group.transpose()? })
}

/// Writes the file as described in the step; returns true if it was different.
pub(super) fn apply(machine: &Machine, file: &FileStep) -> Result<bool, StepError> {
    let path = resolve(machine, &file.path)?;
    let ids = ids(machine, file.owner.as_ref())?;
    write(&path, &file.content, file.mode.unwrap_or(MODE_DEFAULT), ids)
}

pub(super) fn holds(machine: &Machine, file: &FileStep) -> Result<bool, StepError> {
    let Some(spot) = SafePath::find(&resolve(machine, &file.path)?)? else { return Ok(false) };
    let Some(found) = spot.found()? else { return Ok(false) };
    if file.followed == Followed::ByWrite {
        return Ok(true);
    }
    let owned = ids(machine, file.owner.as_ref())?.are(&found);
    let mode = found.permissions().mode() & 0o7777 == file.mode.unwrap_or(MODE_DEFAULT);
    let whole = file.followed == Followed::No;
    Ok(owned && mode && has_content(&spot, &file.content, whole)?)
}

/// Whether a file belongs to the kernel, is a mount point, or is on a memory file system, and is therefore lost at reboot.
pub(super) fn is_made_at_boot(machine: &Machine, path: &str) -> bool {
    let path = machine.inside(path);
    let folder = path.ancestors().skip(1).find(|folder| folder.is_dir());
    let kind = folder.and_then(|folder| statfs(folder).ok()).map(|found| found.filesystem_type());
    let passing = [TMPFS_MAGIC, PROC_SUPER_MAGIC, SYSFS_MAGIC];
    kind.is_some_and(|kind| passing.contains(&kind)) || super::mounts::is_mount_point(&path)
}

/// Follows symbolic links at the end of a path, as opening it would. Absolute links of the node stay inside its root.
pub(crate) fn resolve(machine: &Machine, path: &str) -> Result<PathBuf, StepError> {
    let mut path = machine.inside(path);
    for _ in 0..LINKS_MAX {
        let link = SafePath::find(&path)?.map(|spot| spot.link()).transpose()?.flatten();
        let Some(target) = link else { return Ok(path) };
        path = match target.to_str() {
            Some(target) if target.starts_with('/') => machine.inside(target),
            _ => path.parent().unwrap_or(machine.root()).join(target),
        };
    }
    Err(StepError::Read { source: io::Error::from_raw_os_error(libc::ELOOP), path })
}

/// The content of a file of limited size; `None` if there is no file.
pub(super) fn read(path: &Path) -> Result<Option<Vec<u8>>, StepError> {
    let Some(file) = SafePath::find(path)?.map(|spot| spot.read()).transpose()?.flatten() else { return Ok(None) };
    let content = muster_stdx::read_at_most(file, READ_BYTES_MAX).map_err(StepError::read(path))?;
    content.map(Some).ok_or_else(|| StepError::Large { path: path.to_owned(), limit: READ_BYTES_MAX })
}

/// Compares block by block, so that the file does not have to be read into memory.
fn has_content(spot: &SafePath, content: &[u8], whole: bool) -> Result<bool, StepError> {
    let Some(mut file) = spot.read()? else { return Ok(false) };
    let (found, length) = (file.metadata().map_err(StepError::read(spot.path()))?, content.len() as u64);
    // Files of the kernel report a length of 0.
    if found.len() != 0 && (found.len() < length || whole && found.len() != length) {
        return Ok(false);
    }
    let mut buffer = vec![0; COMPARE_BYTES];
    let mut rest = content;
    loop {
        let count = file.read(&mut buffer).map_err(StepError::read(spot.path()))?;
        let piece = &buffer[..count.min(rest.len())];
        if count == 0 || !rest.starts_with(piece) || whole && count > rest.len() {
            return Ok(count == 0 && rest.is_empty());
        }
        rest = &rest[piece.len()..];
        if rest.is_empty() && !whole {
            return Ok(true);
        }
    }
}

/// Writes a file atomically, with the right mode and owner from the start, and creates missing folders. Returns true if
/// anything has changed.
pub(crate) fn write(path: &Path, content: &[u8], mode: u32, ids: Ids) -> Result<bool, StepError> {
    let spot = SafePath::make(path, ids)?;
    let found = spot.found()?;
    let keeps = found.as_ref().is_some_and(|found| !spot.is_borrowed(found));
    if keeps && has_content(&spot, content, true)? {
        return match spot.change(OFlag::O_RDONLY)? {
            Some(file) => dress(&file, path, mode, ids),
            None => Err(StepError::write(path)(io::ErrorKind::NotFound.into())),
        };
    }
    originals::keep(path, found.is_some()).map_err(StepError::read(path))?;
    match replace(&spot, content, mode, ids) {
        // A mount point cannot be replaced by renaming, and new files cannot be created in folders of the kernel.
        Err(error) if found.is_some() && may_be_written_in_place(&error) => {
            let Some(mut file) = spot.change(OFlag::O_WRONLY)? else { return Err(StepError::write(path)(error)) };
            write_in_place(&mut file, content).map_err(StepError::write(path))?;
            // Writing in place has not changed mode and owner.
            dress(&file, path, mode, ids)?;
        }
        result => result.map_err(StepError::write(path))?,
    }
    Ok(true)
}

fn replace(spot: &SafePath, content: &[u8], mode: u32, ids: Ids) -> io::Result<()> {
    remove_scraps(spot);
    let temporary = OsString::from(format!("{}{:016x}", scrap_prefix(&spot.name), RandomState::new().hash_one(0)));
    let mut file = spot.folder.create(&temporary)?;
    let result = file
        .write_all(content)
        .and_then(|()| std::os::unix::fs::fchown(&file, ids.user, ids.group))
        .and_then(|()| file.set_permissions(std::fs::Permissions::from_mode(mode)))
        .and_then(|()| spot.folder.rename(&temporary, &spot.name));
    if result.is_err() {
        // The first error is the one to report.
        spot.folder.remove(&temporary).ok();
    }
    result
}

/// Prefix of temporary files; the rest of the name is random, so that nobody can create the file first.
fn scrap_prefix(name: &OsStr) -> String {
    let name: String = name.to_string_lossy().chars().take(SCRAP_NAME_CHARACTERS).collect();
    format!(".{name}.muster-new-")
}

/// Removes temporary files that a crash has left behind.
fn remove_scraps(spot: &SafePath) {
    let prefix = scrap_prefix(&spot.name);
    let Ok(entries) = fs_err::read_dir(spot.folder.inside(OsStr::new(""))) else { return };
    for entry in entries.take(SCRAP_ENTRIES_MAX).flatten() {
        let name = entry.file_name();
        if name.as_encoded_bytes().starts_with(prefix.as_bytes())
            && let Err(error) = spot.folder.remove(&name)
        {
            tracing::debug!(%error, ?name, "cannot remove a leftover temporary file");
        }
    }
}

/// Whether a file may be overwritten in place. Not if the disk is full, because the old content would be lost.
fn may_be_written_in_place(error: &io::Error) -> bool {
    use io::ErrorKind::{CrossesDevices, InvalidInput, NotFound, PermissionDenied, ReadOnlyFilesystem, ResourceBusy};
    matches!(
        error.kind(),
        CrossesDevices | InvalidInput | NotFound | PermissionDenied | ReadOnlyFilesystem | ResourceBusy
    )
}

fn write_in_place(file: &mut File, content: &[u8]) -> io::Result<()> {
    // Files of the kernel have no length and cannot be truncated.
    if file.metadata()?.len() != 0 {
        file.set_len(0)?;
    }
    file.write_all(content)
}

/// Creates missing folders above a path; they get the same owner as the file.
pub(crate) fn make_folders(path: &Path, ids: Ids) -> Result<(), StepError> {
    SafePath::make(path, ids).map(drop)
}
