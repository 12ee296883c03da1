//! Writes files atomically, with access for their owner only; reads input of limited size.

use std::io::{self, Read, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use fs_err::os::unix::fs::OpenOptionsExt as _;

/// Writes a temporary file beside the target, syncs it to disk, and renames it. After a crash, the file has either its old or
/// its new content.
pub fn write_atomic(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    write_and_rename(path, content, mode, fs_err::File::sync_all)?;
    fs_err::File::open(folder_of(path))?.sync_all()
}

/// The same without the sync, which takes milliseconds: a power failure may leave an empty file.
pub fn write_whole(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    write_and_rename(path, content, mode, |_| Ok(()))
}

fn folder_of(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new("."))
}

fn write_and_rename(
    path: &Path,
    content: &[u8],
    mode: u32,
    written: impl FnOnce(&fs_err::File) -> io::Result<()>,
) -> io::Result<()> {
    let folder = folder_of(path);
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let temporary = folder.join(format!(".{name}.{}.new", std::process::id()));
    let mut file = fs_err::OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(&temporary)?;
    let written = file.write_all(content).and_then(|()| written(&file));
    drop(file);
    let renamed = written.and_then(|()| fs_err::rename(&temporary, path));
    if renamed.is_err() {
        // Report the first error; the temporary file may not even exist.
        drop(fs_err::remove_file(&temporary));
    }
    renamed
}

/// Reads everything; `None` if it is longer than `bytes_max`.
pub fn read_at_most(input: impl Read, bytes_max: u64) -> io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    input.take(bytes_max + 1).read_to_end(&mut bytes)?;
    Ok((bytes.len() as u64 <= bytes_max).then_some(bytes))
}

/// Creates a folder and its parents with mode 0700; an existing folder is not changed.
pub fn create_private_dir(path: &Path) -> io::Result<()> {
    let mut builder = std::fs::DirBuilder::new();
    builder.recursive(true).mode(0o700);
    builder.create(path).map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}

/// Creates the folder, and with `create` an entry in it. Repeats both if the folder disappears in between: other processes
/// remove a shared folder when it is empty.
pub fn create_in_private_dir<T>(folder: &Path, mut create: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    const ATTEMPTS: u32 = 10;
    let mut attempt = || create_private_dir(folder).and_then(|()| create());
    for _ in 1..ATTEMPTS {
        match attempt() {
            // `AlreadyExists`: the folder was removed between `mkdir` and the check that it is a folder.
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::AlreadyExists) => {}
            result => return result,
        }
    }
    attempt()
}

/// Opens a file for appending, with mode 0600.
pub fn append_private(path: &Path) -> io::Result<fs_err::File> {
    fs_err::OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_folder_that_was_removed_meanwhile_is_created_again() {
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("run");
        let create = |mut removals: u32| {
            create_in_private_dir(&folder, || {
                if removals > 0 {
                    removals -= 1;
                    fs_err::remove_dir(&folder)?;
                }
                fs_err::write(folder.join("entry"), "")
            })
        };
        assert_eq!(create(u32::MAX).unwrap_err().kind(), io::ErrorKind::NotFound);
        create(2).unwrap();
        assert!(folder.join("entry").exists());
    }
}
