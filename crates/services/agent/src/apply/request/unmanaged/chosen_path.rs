//! Reads one path for which the owner wants an entry. The text of a private file never leaves the node.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use muster_unmanaged::{ChosenPath, PathType, TEXT_BYTES_MAX, digest};

use super::observer::account_files;
use super::walk::{LIMITS, read_file};
use crate::apply::steps::Machine;

const READ_BY_OTHERS: u32 = 0o004;
const SEARCHED_BY_OTHERS: u32 = 0o001;

/// It blocks.
pub(super) fn read(machine: &Machine, path: &str) -> io::Result<ChosenPath> {
    let location = machine.inside(path);
    let without_attributes = |found| Ok(ChosenPath { found, mode: 0, owner: String::new() });
    let metadata = match fs_err::symlink_metadata(&location) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return without_attributes(PathType::Absent),
        result => result?,
    };

    let found = if metadata.is_symlink() {
        return without_attributes(PathType::Link(fs_err::read_link(&location)?.to_string_lossy().into_owned()));
    } else if metadata.is_dir() {
        PathType::Folder
    } else if metadata.is_file() {
        file(machine, &location, &metadata)?
    } else {
        return Err(io::Error::other(format!("{path} is a socket, pipe or device, which `files` cannot manage")));
    };
    let owner = account_files(machine)?.names().owner(metadata.uid(), metadata.gid());
    Ok(ChosenPath { found, mode: metadata.mode() & 0o7777, owner })
}

fn file(machine: &Machine, location: &Path, metadata: &Metadata) -> io::Result<PathType> {
    let content = read_file(location, metadata.len().min(LIMITS.file_bytes))?;
    let is_shown =
        metadata.len() <= TEXT_BYTES_MAX && metadata.mode() & READ_BY_OTHERS != 0 && is_reachable(machine, location)?;
    Ok(match std::str::from_utf8(&content) {
        Ok(text) if is_shown => PathType::PublicText(text.to_owned()),
        _ => PathType::File(format!("{} {}", metadata.len(), digest(&content))),
    })
}

/// Whether every account may enter all folders above the file.
fn is_reachable(machine: &Machine, location: &Path) -> io::Result<bool> {
    let real = fs_err::canonicalize(location)?;
    for folder in real.ancestors().skip(1).take_while(|folder| *folder != machine.root()) {
        if fs_err::metadata(folder)?.mode() & SEARCHED_BY_OTHERS == 0 {
            return Ok(false);
        }
    }
    Ok(true)
}
