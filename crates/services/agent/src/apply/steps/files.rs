//! Writes complete files, and checks whether they are unchanged.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use muster_cloudinit::{FileStep, Followed, Owner};
use nix::fcntl::OFlag;
use parking_lot::Mutex;
use rustix::fs::{XattrFlags, fgetxattr, flistxattr, fremovexattr, fsetxattr};
use rustix::io::Errno;

use super::StepError;
use super::undo::{Edit, Ledger, digest};
use crate::apply::steps::context::Machine;
use crate::apply::steps::safe_path::{SafePath, set_owner_and_mode};

const MODE_DEFAULT: u32 = 0o644;
/// Same limit as in the kernel.
const LINKS_MAX: usize = 40;
const COMPARE_BYTES: usize = 16 << 10;
/// Maximum size of a file that is read completely.
const READ_BYTES_MAX: u64 = 16 << 20;
/// A file name has at most 255 bytes, and a character at most 4.
const TEMPORARY_NAME_CHARACTERS: usize = 48;
/// Maximum number of entries in a folder that are checked for leftover temporary files.
const SCRAP_ENTRIES_MAX: usize = 10_000;
/// A newer temporary file may belong to another node that shares the folder.
const SCRAP_AGE_MIN: Duration = Duration::from_mins(1);
/// A folder with more entries is listed only once within `SCRAP_AGE_MIN`, and not for each of its files.
const SMALL_FOLDER_ENTRIES_MAX: usize = 100;
/// All temporary files have this in their names.
const TEMPORARY_MARK: &str = ".muster-new-";
/// The kernel's limit for the value of an extended attribute, and for the list of their names.
const XATTR_BYTES_MAX: usize = 64 << 10;

/// The temporary files in large folders, with the time at which each folder was listed.
static SCRAPS: Mutex<BTreeMap<PathBuf, (Instant, Vec<OsString>)>> = Mutex::new(BTreeMap::new());

/// The ids of a file's owner; `None` leaves one unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ids {
    pub(crate) user: Option<u32>,
    pub(crate) group: Option<u32>,
}

impl Ids {
    pub(super) const UNCHANGED: Self = Self { user: None, group: None };

    /// The user that runs the agent, normally root.
    pub(crate) fn own() -> Self {
        Self { user: Some(nix::unistd::geteuid().as_raw()), group: Some(nix::unistd::getegid().as_raw()) }
    }

    pub(crate) fn are(self, found: &std::fs::Metadata) -> bool {
        self.user.is_none_or(|user| user == found.uid()) && self.group.is_none_or(|group| group == found.gid())
    }
}

/// The mode and owner that a step asks for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Access {
    pub(crate) mode: Option<u32>,
    pub(crate) ids: Option<Ids>,
    /// For what is not given. A file that an existing host has keeps its own instead.
    pub(super) default: (u32, Ids),
}

impl Access {
    pub(super) fn or_default(mode: u32, ids: Ids) -> Self {
        Self { mode: None, ids: None, default: (mode, ids) }
    }

    /// Of a configuration file without secrets.
    pub(crate) fn public() -> Self {
        Self::or_default(MODE_DEFAULT, Ids::own())
    }

    pub(crate) fn of(machine: &Machine, file: &FileStep) -> Result<Self, StepError> {
        let ids = file.owner.as_ref().map(|owner| ids(machine, owner)).transpose()?;
        let access = Self { mode: file.mode, ids, ..Self::public() };
        if file.private_mode.is_none() {
            return Ok(access);
        }

        // Whoever has planted a file must not get the secret.
        let mut replaced = None;
        if let Some(spot) = SafePath::find(&resolve(machine, &file.path)?)? {
            replaced = spot.found()?.filter(|found| !spot.is_untrusted(found));
        }
        let mode = file.mode_if_private(replaced.as_ref().map(|found| found.mode() & 0o7777));
        let owner = replaced.map_or_else(Ids::own, |found| Ids { user: Some(found.uid()), group: Some(found.gid()) });
        Ok(Self { mode, default: (MODE_DEFAULT, owner), ..access })
    }

    /// For a file that returns, and has had this mode, user and group.
    pub(super) fn as_before(self, file: &FileStep, [mode, user, group]: [u32; 3]) -> Self {
        let default = (mode, Ids { user: Some(user), group: Some(group) });
        Self { mode: file.mode_if_private(Some(mode)).or(file.mode), default, ..self }
    }

    fn for_file(self, machine: &Machine, spot: &SafePath, found: Option<&Metadata>) -> (u32, Ids) {
        let kept = found.filter(|found| Ledger::of(machine).is_some() && !spot.is_untrusted(found));
        let (mode, ids) = kept.map_or(self.default, |found| (found.mode() & 0o7777, Ids::UNCHANGED));
        (self.mode.unwrap_or(mode), self.ids.unwrap_or(ids))
    }

    pub(super) fn holds(self, machine: &Machine, spot: &SafePath, found: &Metadata) -> bool {
        let (mode, ids) = self.for_file(machine, spot, Some(found));
        ids.are(found) && found.mode() & 0o7777 == mode
    }
}

pub(super) fn ids(machine: &Machine, owner: &Owner) -> Result<Ids, StepError> {
    let directory = machine.directory();
    Ok(Ids {
        user: owner.user.as_deref().map(|user| directory.uid(user)).transpose()?,
        group: owner.group.as_deref().map(|group| directory.gid(group)).transpose()?,
    })
}

/// Writes the file as described in the step; returns true if it was different.
pub(super) fn apply(machine: &Machine, file: &FileStep) -> Result<bool, StepError> {
    put(machine, &resolve(machine, &file.path)?, &file.content, Access::of(machine, file)?)
}

/// Writes a whole file, so that it can be undone.
pub(super) fn put(machine: &Machine, path: &Path, content: &[u8], access: Access) -> Result<bool, StepError> {
    prepare(machine, path, Edit::Whole(content), access)?;
    update(machine, path, content, access)
}

/// Creates the folders of a file, and records the edit that follows.
pub(super) fn prepare(machine: &Machine, path: &Path, edit: Edit<'_>, access: Access) -> Result<(), StepError> {
    make_folders(machine, path, access.ids.unwrap_or(access.default.1))?;
    Ledger::on(machine).record_file(path, edit, access)
}

/// Writes a file whose edit has been recorded.
pub(super) fn update(machine: &Machine, path: &Path, content: &[u8], access: Access) -> Result<bool, StepError> {
    let spot = SafePath::make(path, Ids::own())?;
    let (mode, ids) = access.for_file(machine, &spot, spot.found()?.as_ref());
    write(machine, path, content, (mode, ids))
}

pub(super) fn holds(machine: &Machine, file: &FileStep) -> Result<bool, StepError> {
    let Some(spot) = SafePath::find(&resolve(machine, &file.path)?)? else { return Ok(false) };
    let Some(found) = spot.found()? else { return Ok(false) };
    if file.followed == Followed::ByWrite || file.is_once {
        return Ok(true);
    }
    let whole = file.followed == Followed::No;
    Ok(Access::of(machine, file)?.holds(machine, &spot, &found) && has_content(&spot, &file.content, whole)?)
}

/// Follows symbolic links at the end of a path, as opening it would. Absolute links of the node stay inside its root.
pub(crate) fn resolve(machine: &Machine, path: &str) -> Result<PathBuf, StepError> {
    resolve_path(machine, machine.inside(path))
}

/// The same for a path that includes the node's root.
pub(super) fn resolve_path(machine: &Machine, mut path: PathBuf) -> Result<PathBuf, StepError> {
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
    read_at_most(path, READ_BYTES_MAX)
}

pub(super) fn read_at_most(path: &Path, limit: u64) -> Result<Option<Vec<u8>>, StepError> {
    let Some(file) = SafePath::find(path)?.map(|spot| spot.read()).transpose()?.flatten() else { return Ok(None) };
    let content = muster_stdx::read_at_most(file, limit).map_err(StepError::read(path))?;
    content.map(Some).ok_or_else(|| StepError::Large { path: path.to_owned(), limit })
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
/// anything has changed. The file keeps its extended attributes, which include its ACL and its security label.
pub(super) fn write(
    machine: &Machine,
    path: &Path,
    content: &[u8],
    (mode, ids): (u32, Ids),
) -> Result<bool, StepError> {
    let spot = SafePath::make(path, ids)?;
    let found = spot.found()?;
    let kept = found.as_ref().filter(|found| !spot.is_foreign_hard_link(found));
    let open = |flags| spot.change(flags)?.ok_or_else(|| StepError::write(path)(io::ErrorKind::NotFound.into()));
    if kept.is_some() && has_content(&spot, content, true)? {
        return set_owner_and_mode(&open(OFlag::O_RDONLY)?, path, mode, ids);
    }
    let is_existing_host = Ledger::of(machine).is_some();
    // Renaming would separate the file from its other names.
    if !(is_existing_host && kept.is_some_and(|found| found.nlink() > 1)) {
        let old = kept.filter(|found| !spot.is_untrusted(found)).map(|_| spot.read()).transpose()?.flatten();
        let replaced = replace(&spot, |mut file| {
            file.write_all(content)?;
            let found = old.as_ref().map(File::metadata).transpose()?;
            let (user, group) = found.map(|found| (found.uid(), found.gid())).unzip();
            std::os::unix::fs::fchown(file, ids.user.or(user), ids.group.or(group))?;
            old.iter().try_for_each(|old| copy_extended_attributes(old, file))?;
            file.set_permissions(std::fs::Permissions::from_mode(mode))?;
            if is_existing_host { file.sync_all() } else { Ok(()) }
        });
        match replaced {
            // A mount point cannot be replaced by renaming, and new files cannot be created in folders of the kernel.
            Err(error) if found.is_some() && may_be_written_in_place(&error) => {}
            result => return result.map(|()| true).map_err(StepError::write(path)),
        }
    }
    let mut file = open(OFlag::O_WRONLY)?;
    set_owner_and_mode(&file, path, mode, ids)?;
    write_in_place(&mut file, content).map_err(StepError::write(path))?;
    Ok(true)
}

/// Copies a file atomically, with its mode, owner, time and extended attributes.
pub(super) fn copy(from: &SafePath, to: &SafePath) -> Result<(), StepError> {
    let Some(mut source) = from.read()? else { return Ok(()) };
    let copied = replace(to, |mut file| {
        let found = source.metadata()?;
        io::copy(&mut source, &mut file)?;
        std::os::unix::fs::fchown(file, Some(found.uid()), Some(found.gid()))?;
        copy_extended_attributes(&source, file)?;
        file.set_permissions(found.permissions())?;
        file.set_modified(found.modified()?)?;
        file.sync_all()
    });
    copied.map_err(StepError::write(to.path()))
}

pub(super) fn copy_extended_attributes(from: &File, to: &File) -> io::Result<()> {
    let (mut names, mut value) = (vec![0u8; XATTR_BYTES_MAX], vec![0u8; XATTR_BYTES_MAX]);
    let length = match flistxattr(from, &mut names[..]) {
        Err(Errno::NOTSUP) => return Ok(()),
        length => length?,
    };
    // The new file may have inherited an ACL from its folder; usually there is none to remove.
    fremovexattr(to, "system.posix_acl_access").ok();
    // These two are signatures of the old content.
    let is_kept = |name: &&[u8]| !matches!(*name, b"" | b"security.ima" | b"security.evm");
    for name in names[..length].split(|byte| *byte == 0).filter(is_kept) {
        let length = fgetxattr(from, name, &mut value[..]);
        match length.and_then(|length| fsetxattr(to, name, &value[..length], XattrFlags::empty())) {
            // A label that is fixed by the mount, or an attribute that was just removed.
            Err(Errno::NOTSUP | Errno::NODATA) => {}
            result => result?,
        }
    }
    Ok(())
}

/// Creates a symbolic link atomically, in the place of any file or link.
pub(super) fn put_link(spot: &SafePath, target: &Path) -> Result<(), StepError> {
    replace_with(spot, |temporary| spot.folder.link(target, temporary)).map_err(StepError::write(spot.path()))
}

fn replace(spot: &SafePath, fill: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
    replace_with(spot, |temporary| fill(&spot.folder.create(temporary)?))
}

fn replace_with(spot: &SafePath, create: impl FnOnce(&OsStr) -> io::Result<()>) -> io::Result<()> {
    remove_temporary_files(spot, SCRAP_AGE_MIN);
    let temporary = OsString::from(format!("{}{:016x}", temporary_prefix(&spot.name), RandomState::new().hash_one(0)));
    let result = create(&temporary).and_then(|()| spot.folder.rename(&temporary, &spot.name));
    if result.is_err() {
        // The first error is the one to report.
        spot.folder.remove(&temporary).ok();
    }
    result
}

/// Prefix of temporary files; the rest of the name is random, so that nobody can create the file first.
fn temporary_prefix(name: &OsStr) -> String {
    let name: String = name.to_string_lossy().chars().take(TEMPORARY_NAME_CHARACTERS).collect();
    format!(".{name}{TEMPORARY_MARK}")
}

/// Removes temporary files that a crash has left behind.
pub(super) fn remove_temporary_files(spot: &SafePath, age_min: Duration) {
    let prefix = temporary_prefix(&spot.name);
    for name in temporary_files_beside(spot) {
        let is_in_use = |found: Metadata| {
            found.is_file() && found.modified().is_ok_and(|time| time.elapsed().unwrap_or_default() < age_min)
        };
        if name.as_encoded_bytes().starts_with(prefix.as_bytes())
            && spot.folder.inside(&name).symlink_metadata().is_ok_and(|found| !is_in_use(found))
            && let Err(error) = spot.folder.remove(&name)
        {
            tracing::debug!(%error, ?name, "cannot remove a leftover temporary file");
        }
    }
}

fn temporary_files_beside(spot: &SafePath) -> Vec<OsString> {
    let folder = spot.path().with_file_name("");
    let is_recent = |listed: &Instant| listed.elapsed() < SCRAP_AGE_MIN;
    if let Some((_, names)) = SCRAPS.lock().get(&folder).filter(|(listed, _)| is_recent(listed)) {
        return names.clone();
    }
    let entries = fs_err::read_dir(spot.folder.inside(OsStr::new(""))).into_iter().flatten();
    let mut names: Vec<OsString> = entries.take(SCRAP_ENTRIES_MAX).flatten().map(|entry| entry.file_name()).collect();
    let is_large = names.len() > SMALL_FOLDER_ENTRIES_MAX;
    names.retain(|name| name.to_string_lossy().contains(TEMPORARY_MARK));
    if is_large {
        let mut known = SCRAPS.lock();
        known.retain(|_, (listed, _)| is_recent(listed));
        known.insert(folder, (Instant::now(), names.clone()));
    }
    names
}

/// Whether a file may be overwritten in place. Not if the disk is full, because the old content would be lost.
pub(super) fn may_be_written_in_place(error: &io::Error) -> bool {
    use io::ErrorKind::{CrossesDevices, InvalidInput, NotFound, PermissionDenied, ReadOnlyFilesystem, ResourceBusy};
    matches!(
        error.kind(),
        CrossesDevices | InvalidInput | NotFound | PermissionDenied | ReadOnlyFilesystem | ResourceBusy
    )
}

fn write_in_place(file: &mut File, content: &[u8]) -> io::Result<()> {
    let length = file.metadata()?.len();
    file.write_all(content)?;
    // Truncated last, so that readers never see it empty. Files of the kernel have no length.
    if length > content.len() as u64 { file.set_len(content.len() as u64) } else { Ok(()) }
}

/// Creates missing folders above a path; they get the same owner as the file.
pub(super) fn make_folders(machine: &Machine, path: &Path, ids: Ids) -> Result<(), StepError> {
    Ledger::on(machine).record_folders(path)?;
    SafePath::make(path, ids).map(drop)
}

/// The digest of a file of the node; empty if it is missing or cannot be read.
pub(in crate::apply) fn digest_of(machine: &Machine, path: &str) -> String {
    let content = match resolve(machine, path).and_then(|path| read(&path)) {
        // Its size and time stand for a large file, which would be read in each run otherwise.
        Err(StepError::Large { path, .. }) => {
            let described = |found: Metadata| format!("{} {} {}", found.len(), found.mtime(), found.mtime_nsec());
            Ok(path.metadata().ok().map(|found| described(found).into_bytes()))
        }
        content => content,
    };
    // A link may lead to a folder, or nowhere.
    let target = || Some(fs_err::read_link(machine.inside(path)).ok()?.into_os_string().into_encoded_bytes());
    content.ok().flatten().or_else(target).map(|content| digest(&content)).unwrap_or_default()
}

/// Deletes a folder that only the agent uses, with its content.
pub(super) fn remove_tree(path: &Path) -> Result<(), StepError> {
    match fs_err::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(StepError::write(path)),
    }
}
