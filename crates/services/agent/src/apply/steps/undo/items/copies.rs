//! Keeps copies of the files that were removed most recently.

use std::io;
use std::path::Path;

use muster_stdx::{create_private_dir, write_atomic};

use crate::apply::steps::undo::digest;

const COPIES_MAX: usize = 500;
const BYTES_MAX: u64 = 64 << 20;
/// A file name has at most 255 bytes, and a character at most 4.
const NAME_CHARACTERS: usize = 56;

/// The caller trims the folder after its last file.
pub(in crate::apply::steps::undo) fn keep(folder: &Path, file: &Path, content: &[u8]) -> io::Result<()> {
    create_private_dir(folder)?;
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    write_atomic(&folder.join(format!("{name:.NAME_CHARACTERS$}.{:.12}", digest(content))), content, 0o600)
}

/// Deletes the oldest copies. The newest one stays, whatever its size.
pub(in crate::apply::steps::undo) fn trim(folder: &Path) -> io::Result<()> {
    let mut copies = Vec::new();
    for entry in fs_err::read_dir(folder)? {
        let entry = entry?;
        let found = entry.metadata()?;
        copies.push((found.modified()?, found.len(), entry.path()));
    }
    copies.sort();

    let mut bytes = 0;
    for (newer, (_, length, path)) in copies.iter().rev().enumerate() {
        bytes += length;
        if newer >= COPIES_MAX || newer > 0 && bytes > BYTES_MAX {
            fs_err::remove_file(path)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_copies_make_room() {
        let folder = tempfile::tempdir().unwrap();
        let large = fs_err::File::create(folder.path().join("large")).unwrap();
        large.set_len(BYTES_MAX).unwrap();
        large.file().set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();

        keep(folder.path(), Path::new("/etc/motd"), b"hello").unwrap();
        trim(folder.path()).unwrap();

        let names: Vec<_> = fs_err::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(names, ["motd.2cf24dba5fb0"]);
    }
}
