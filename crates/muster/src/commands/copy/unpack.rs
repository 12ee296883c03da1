//! Verifies and unpacks an archive from a machine: complete, or not at all.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Seek as _};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use muster_storage::Excludes;
use sha2::{Digest as _, Sha256};
use tar::Archive;

use super::pack::Size;

/// Where files from a machine are put.
#[derive(Debug, Clone)]
pub(super) struct LocalTarget {
    pub(super) folder: PathBuf,
    /// The name of the copy; `None` if it keeps its name.
    pub(super) name: Option<PathBuf>,
}

/// The archive of one file or folder.
pub(super) struct Received {
    pub(super) archive: File,
    /// `None` if the machine cannot compute it.
    pub(super) sha256: Option<String>,
    /// The last part of the path that was asked for. A machine must not choose which file is overwritten here.
    pub(super) name: Option<PathBuf>,
    pub(super) excludes: Excludes,
}

/// Unpacks next to the target first, so that an incomplete archive changes nothing.
pub(super) fn unpack(received: Received, target: &LocalTarget) -> io::Result<Size> {
    let mut archive = BufReader::with_capacity(1 << 20, received.archive);
    if let Some(expected) = &received.sha256 {
        verify(&mut archive, expected)?;
    }
    archive.rewind()?;
    fs_err::create_dir_all(&target.folder)?;
    let new = tempfile::Builder::new().prefix(".muster-copy-").tempdir_in(&target.folder)?;
    let size = extract(archive, new.path(), &received.excludes)?;
    let entries = fs_err::read_dir(new.path())?.collect::<io::Result<Vec<_>>>()?;
    let [entry] = entries.as_slice() else {
        return Err(io::Error::other(format!("the machine sent {} files instead of one", entries.len())));
    };
    let own = received.name.unwrap_or_else(|| entry.file_name().into());
    let named = target.folder.join(target.name.as_ref().unwrap_or(&own));
    // A file whose path names a folder is copied into that folder.
    let is_into = target.name.is_some() && named.is_dir() && !entry.file_type()?.is_dir();
    place(&entry.path(), &if is_into { named.join(own) } else { named })?;
    Ok(size)
}

fn verify(archive: &mut BufReader<File>, expected: &str) -> io::Result<()> {
    archive.rewind()?;
    let mut digest = Sha256::new();
    while let part = archive.fill_buf()?
        && !part.is_empty()
    {
        digest.update(part);
        let length = part.len();
        archive.consume(length);
    }
    if hex::encode(digest.finalize()) == expected {
        return Ok(());
    }
    Err(io::Error::other("the SHA-256 of the copy is wrong: run the command again"))
}

/// The files belong to this user, so they lose the bits setuid and setgid.
fn extract(archive: impl io::Read, to: &Path, excludes: &Excludes) -> io::Result<Size> {
    let mut archive = Archive::new(archive);
    let mut size = Size::default();
    // Modes of folders may forbid writing, and new files change their times, so they come last.
    let mut folders = Vec::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        let below: PathBuf =
            entry.path()?.components().filter(|part| matches!(part, Component::Normal(_))).skip(1).collect();
        if excludes.matches(below.as_os_str().as_encoded_bytes(), entry.header().entry_type().is_dir()) {
            continue;
        }
        if entry.header().entry_type().is_dir() {
            folders.push(entry);
            continue;
        }
        if entry.header().entry_type().is_file() {
            size.files += 1;
            size.bytes += entry.size();
        }
        entry.unpack_in(to)?;
    }
    for mut folder in folders.into_iter().rev() {
        let below: PathBuf = folder.path()?.components().filter(|part| matches!(part, Component::Normal(_))).collect();
        let time = UNIX_EPOCH.checked_add(Duration::from_secs(folder.header().mtime()?));
        if folder.unpack_in(to)?
            && is_folder(&to.join(&below))
            && let (Ok(made), Some(time)) = (fs_err::File::open(to.join(below)), time)
        {
            made.file().set_modified(time)?;
        }
    }
    Ok(size)
}

fn is_folder(path: &Path) -> bool {
    fs_err::symlink_metadata(path).is_ok_and(|found| found.is_dir())
}

/// Moves a file or folder to its place. A folder that exists keeps its mode and its other files.
fn place(from: &Path, to: &Path) -> io::Result<()> {
    if !(is_folder(from) && is_folder(to)) {
        return fs_err::rename(from, to);
    }
    for entry in fs_err::read_dir(from)? {
        let entry = entry?;
        place(&entry.path(), &to.join(entry.file_name()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An archive of files with the mode 4751.
    fn received(names: &[&str]) -> Received {
        let mut builder = tar::Builder::new(tempfile::tempfile().unwrap());
        for name in names {
            let mut header = tar::Header::new_gnu();
            header.set_size(100_000);
            header.set_mode(0o4751);
            builder.append_data(&mut header, name, vec![7; 100_000].as_slice()).unwrap();
        }
        Received {
            archive: builder.into_inner().unwrap(),
            sha256: None,
            name: Some("asked".into()),
            excludes: Excludes::default(),
        }
    }

    #[test]
    fn a_machine_chooses_neither_the_name_of_the_copy_nor_the_rights_that_it_runs_with() {
        use std::os::unix::fs::PermissionsExt as _;
        let folder = tempfile::tempdir().unwrap();
        unpack(received(&["other"]), &LocalTarget { folder: folder.path().to_owned(), name: None }).unwrap();
        assert_eq!(fs_err::metadata(folder.path().join("asked")).unwrap().permissions().mode() & 0o7777, 0o751);
        assert_eq!(fs_err::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_wrong_archive_changes_nothing() {
        let half = received(&["asked"]);
        half.archive.set_len(50_000).unwrap();
        let changed = Received { sha256: Some("0".repeat(64)), ..received(&["asked"]) };
        for wrong in [half, changed, received(&[]), received(&["asked", "other"])] {
            let folder = tempfile::tempdir().unwrap();
            assert!(unpack(wrong, &LocalTarget { folder: folder.path().to_owned(), name: None }).is_err());
            assert_eq!(fs_err::read_dir(folder.path()).unwrap().count(), 0);
        }
    }
}
