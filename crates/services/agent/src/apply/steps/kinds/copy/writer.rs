//! Writes the files and links of a copy, and saves what they replace. No file is ever read into memory.

use std::ffi::OsStr;
use std::fs::{File, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use fs_err::os::unix::fs::OpenOptionsExt as _;
use muster_cloudinit::content::{Content, ContentHash};
use muster_program::Room;
use nix::fcntl::OFlag;
use sha2::{Digest as _, Sha256};

use super::record::{Entry, Kind, Original, Recorded, Stamp, access_of, link_at};
use crate::apply::steps::files::{Ids, copy_extended_attributes, may_be_written_in_place};
use crate::apply::steps::kinds::software::installed::{Name, save};
use crate::apply::steps::safe_path::{SafePath, set_owner_and_mode};
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::{Machine, StepError};

const BUFFER_BYTES: usize = 64 << 10;
/// More saved files are only counted.
const REPORTED_MAX: usize = 20;

pub(super) struct Writer {
    /// The name under which an entry is written before it gets its own.
    pub(super) temporary: String,
    pub(super) is_existing_host: bool,
}

/// What a path is to have.
pub(super) struct Version<'a> {
    pub(super) kind: &'a Kind,
    /// Has the content of a file.
    pub(super) source: PathBuf,
    pub(super) access: (u32, Ids),
    pub(super) modified: SystemTime,
}

impl Writer {
    /// Returns false, and changes nothing, if the source of a file does not have its content.
    pub(super) fn put(&self, path: &Path, version: &Version<'_>) -> Result<bool, StepError> {
        let spot = SafePath::make(path, Ids::own())?;
        let temporary = OsStr::new(&self.temporary);
        let result = match version.kind {
            Kind::File(content) => self.put_file(&spot, *content, version),
            Kind::Link(target) => {
                let Ids { user, group } = version.access.1;
                let linked = spot.folder.link(&target.path(), temporary);
                let owned = linked.and_then(|()| std::os::unix::fs::lchown(spot.folder.inside(temporary), user, group));
                owned
                    .and_then(|()| spot.folder.rename(temporary, &spot.name))
                    .map(|()| true)
                    .map_err(StepError::write(path))
            }
            Kind::Folder => unreachable!("folders are made, not written"),
        };
        if !matches!(result, Ok(true)) {
            // The first error is the one to report.
            spot.folder.remove(temporary).ok();
        }
        result
    }

    /// The file keeps its extended attributes, which include its ACL and its security label.
    fn put_file(&self, spot: &SafePath, content: Content, version: &Version<'_>) -> Result<bool, StepError> {
        let old = match spot.read() {
            Err(StepError::Link { .. }) => None,
            old => old?,
        };
        let found = old.as_ref().map(File::metadata).transpose().map_err(StepError::read(spot.path()))?;
        let found = found.filter(|found| !spot.is_untrusted(found));
        let old = old.filter(|_| found.is_some());
        let (mode, ids) = version.access;

        // Renaming would separate the file from its other names.
        if !(self.is_existing_host && found.is_some_and(|found| found.nlink() > 1)) {
            let replace = || {
                let file = spot.folder.create(OsStr::new(&self.temporary))?;
                if transfer(File::open(&version.source)?, &file)? != content {
                    return Ok(false);
                }
                std::os::unix::fs::fchown(&file, ids.user, ids.group)?;
                old.iter().try_for_each(|old| copy_extended_attributes(old, &file))?;
                file.set_permissions(Permissions::from_mode(mode))?;
                // The kernel's own clock is so coarse that an edit could leave the same stamp.
                file.set_modified(version.modified)?;
                if self.is_existing_host && old.is_some() {
                    file.sync_all()?;
                }
                spot.folder.rename(OsStr::new(&self.temporary), &spot.name).map(|()| true)
            };
            match replace() {
                // A mount point cannot be replaced by renaming.
                Err(error) if old.is_some() && may_be_written_in_place(&error) => {
                    spot.folder.remove(OsStr::new(&self.temporary)).ok();
                }
                result => return result.map_err(StepError::write(spot.path())),
            }
        }
        write_in_place(spot, content, version)
    }
}

fn write_in_place(spot: &SafePath, content: Content, version: &Version<'_>) -> Result<bool, StepError> {
    let path = spot.path();
    let source = || File::open(&version.source);
    if source().and_then(|source| transfer(source, io::sink())).map_err(StepError::read(&version.source))? != content {
        return Ok(false);
    }
    let file = spot.change(OFlag::O_WRONLY)?.ok_or_else(|| StepError::write(path)(io::ErrorKind::NotFound.into()))?;
    set_owner_and_mode(&file, path, version.access.0, version.access.1)?;
    let written = source().and_then(|source| transfer(source, &file)).and_then(|_| file.set_len(content.size));
    written.and_then(|()| file.set_modified(version.modified)).map(|()| true).map_err(StepError::write(path))
}

pub(super) fn set_access(path: &Path, (mode, ids): (u32, Ids)) -> Result<(), StepError> {
    let file = SafePath::find(path)?.map(|spot| spot.change(OFlag::O_RDONLY)).transpose()?.flatten();
    file.map_or(Ok(()), |file| set_owner_and_mode(&file, path, mode, ids).map(drop))
}

/// The stamp of a file that has just got this time of modification. `None` if somebody has written it since.
pub(super) fn stamp_after(path: &Path, modified: SystemTime) -> Option<Stamp> {
    // Some file systems have only whole seconds.
    let is_unwritten = |time: SystemTime| time <= modified;
    let found =
        path.symlink_metadata().ok().filter(|found| found.is_file() && found.modified().is_ok_and(is_unwritten));
    found.as_ref().map(Stamp::of)
}

/// Copies all, and returns what that was.
pub(super) fn transfer(mut from: File, mut to: impl io::Write) -> io::Result<Content> {
    let mut sum = Sha256::new();
    let mut size = 0;
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let length = from.read(&mut buffer)?;
        if length == 0 {
            return Ok(Content { hash: ContentHash(sum.finalize().into()), size });
        }
        sum.update(&buffer[..length]);
        to.write_all(&buffer[..length])?;
        size += length as u64;
    }
}

pub(super) fn open(path: &Path) -> Result<File, StepError> {
    let file = SafePath::find(path)?.map(|spot| spot.read()).transpose()?.flatten();
    file.ok_or_else(|| StepError::read(path)(io::ErrorKind::NotFound.into()))
}

/// Copies a file into a folder of the agent, where only root can read it.
pub(super) fn copy_to_backup(path: &Path, backup: &Path) -> Result<Content, StepError> {
    let source = open(path)?;
    let copy = || {
        backup.parent().map_or(Ok(()), muster_stdx::create_private_dir)?;
        transfer(source, fs_err::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(backup)?)
    };
    copy().map_err(StepError::write(backup))
}

/// Describes the file or link of the host at this path, and gives a file its backup.
pub(super) fn back_up(path: &Path, backup: &Path) -> Result<Original, StepError> {
    let found = path.symlink_metadata().map_err(StepError::read(path))?;
    let kind = if found.is_symlink() { Kind::Link(link_at(path)?) } else { Kind::File(copy_to_backup(path, backup)?) };
    Ok(Original { kind, access: access_of(&found), modified: found.modified().map_err(StepError::read(path))? })
}

/// Saves for good what an entry has replaced, since that cannot return. Returns where it is, for people.
pub(super) fn save_original(recorded: &Recorded, name: &Name, entry: &Entry) -> Result<Option<String>, StepError> {
    let path = recorded.path_of(name, entry);
    let backup = recorded.backup_path(name);
    let version = match entry.original().map(|original| &original.kind) {
        Some(Kind::Link(target)) => format!("was a link to {}", target.path().display()),
        Some(_) if backup.exists() => format!("is {}", save(&recorded.machine, &path, &backup)?.display()),
        _ => return Ok(None),
    };
    Ok(Some(format!("{}: the version from before the cluster {version}", path.display())))
}

/// The same for an entry that leaves the record. A host lists that when it leaves its cluster.
pub(super) fn give_up_original(recorded: &Recorded, name: &Name, entry: &Entry) -> Result<(), StepError> {
    save_original(recorded, name, entry)?.map_or(Ok(()), |text| Ledger::on(&recorded.machine).record_remaining(text))
}

/// Saves files and links for good that somebody has changed, and that are about to be overwritten or deleted.
pub(super) fn save_edited(recorded: &Recorded, paths: &[PathBuf]) -> Result<(), StepError> {
    let machine = &recorded.machine;
    let ledger = Ledger::on(machine);
    for (count, path) in paths.iter().enumerate() {
        let saved = save(machine, path, path)?;
        if count < REPORTED_MAX {
            ledger.report_saved(path, &saved)?;
        }
    }
    if paths.len() <= REPORTED_MAX {
        return Ok(());
    }
    let (more, tree) = (paths.len() - REPORTED_MAX, recorded.place.path.display());
    machine.warn(format!("{more} more files of {tree} were changed on the host, and are saved in the same way"));
    ledger.record_remaining(format!("/var/backups/muster: more edited versions of the files of {tree}"))
}

/// Fails unless this much can be written at the path, which may not exist yet.
pub(super) fn require_room(path: &Path, bytes: u64) -> Result<(), StepError> {
    let Some(folder) = path.ancestors().find(|above| above.is_dir()).filter(|_| bytes > 0) else { return Ok(()) };
    if bytes > Room::of(folder).map_err(StepError::read(folder))?.bytes {
        return Err(StepError::NoRoomForCopy { folder: folder.to_owned() });
    }
    Ok(())
}

/// Flushes the file system of a path, since a record is going to vouch for files there. A new machine does without.
pub(super) fn flush(machine: &Machine, path: &Path) -> Result<(), StepError> {
    let folder = path.ancestors().find(|above| above.is_dir());
    let Some(folder) = folder.filter(|_| machine.is_live() && Ledger::of(machine).is_some()) else { return Ok(()) };
    File::open(folder).and_then(|opened| Ok(rustix::fs::syncfs(opened)?)).map_err(StepError::write(folder))
}
