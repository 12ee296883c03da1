//! Packs files and folders into an archive with their hashes.

use std::ffi::{OsStr, OsString};
use std::io::{self, Read, Seek as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use muster_storage::Excludes;
use sha2::{Digest as _, Sha256};
use tar::{Builder, EntryType, Header, HeaderMode};

/// The folder in the archive with the files; the list of their hashes is next to it.
const DATA: &str = "data";
const SUMS: &str = "sums";

/// What was packed or unpacked.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Size {
    pub(super) files: u64,
    pub(super) bytes: u64,
}

/// An archive in a file without a name, which disappears with this process.
pub(super) struct Packed {
    pub(super) file: std::fs::File,
    pub(super) size: Size,
    /// Sockets and devices, which were left out.
    pub(super) skipped: Vec<PathBuf>,
}

struct Packer<'a> {
    excludes: &'a Excludes,
    archive: Builder<std::fs::File>,
    sums: Vec<u8>,
    size: Size,
    skipped: Vec<PathBuf>,
}

/// The name of a file or folder, also for `.` and `..`.
pub(super) fn own_name(path: &Path) -> io::Result<OsString> {
    let whole = if path.file_name().is_some() { path.to_owned() } else { fs_err::canonicalize(path)? };
    Ok(whole.file_name().unwrap_or(OsStr::new("root")).to_owned())
}

/// Packs files and folders. `name` replaces the name of a single one. Links below a folder stay links.
pub(super) fn pack(
    sources: &[PathBuf],
    name: Option<&OsStr>,
    excludes: &Excludes,
    folder: &Path,
) -> io::Result<Packed> {
    muster_stdx::create_private_dir(folder)?;
    let mut packer = Packer {
        excludes,
        archive: Builder::new(tempfile::tempfile_in(folder)?),
        sums: Vec::new(),
        size: Size::default(),
        skipped: Vec::new(),
    };
    for source in sources {
        let own = own_name(source)?;
        packer.add(&fs_err::canonicalize(source)?, &Path::new(DATA).join(name.unwrap_or(&own)))?;
    }
    let Packer { mut archive, sums, size, skipped, .. } = packer;
    let mut header = Header::new_gnu();
    header.set_size(sums.len() as u64);
    header.set_mode(0o600);
    archive.append_data(&mut header, SUMS, sums.as_slice())?;
    let mut file = archive.into_inner()?;
    file.rewind()?;
    Ok(Packed { file, size, skipped })
}

impl Packer<'_> {
    fn add(&mut self, path: &Path, to: &Path) -> io::Result<()> {
        let metadata = fs_err::symlink_metadata(path)?;
        if self.excludes.matches(to.components().skip(2).collect::<PathBuf>().as_os_str().as_bytes(), metadata.is_dir())
        {
            return Ok(());
        }
        let mut header = Header::new_gnu();
        header.set_metadata_in_mode(&metadata, HeaderMode::Complete);
        // The copy belongs to the user who unpacks it.
        header.set_uid(0);
        header.set_gid(0);
        // That may be root, whose rights a program of another user must not get.
        if metadata.is_file() && metadata.uid() != 0 {
            header.set_mode(metadata.mode() & 0o1777);
        }
        if metadata.is_symlink() {
            header.set_entry_type(EntryType::Symlink);
            header.set_size(0);
            return self.archive.append_link(&mut header, to, fs_err::read_link(path)?);
        }
        if metadata.is_dir() {
            header.set_size(0);
            let mut entries = fs_err::read_dir(path)?.collect::<io::Result<Vec<_>>>()?;
            entries.sort_by_key(fs_err::DirEntry::file_name);
            entries.iter().try_for_each(|entry| self.add(&entry.path(), &to.join(entry.file_name())))?;
            // After its content, because the `tar` of BusyBox sets mode and time at once.
            return self.archive.append_data(&mut header, to, io::empty());
        }
        if !metadata.is_file() {
            self.skipped.push(path.to_owned());
            return Ok(());
        }
        header.set_size(metadata.len());
        let mut content = Hashed { file: fs_err::File::open(path)?, left: metadata.len(), digest: Sha256::new() };
        self.archive.append_data(&mut header, to, &mut content)?;
        self.size.files += 1;
        self.size.bytes += metadata.len();
        let name = to.as_os_str().as_bytes();
        // `sha256sum` writes these characters in different ways.
        if !name.iter().any(|byte| b"\n\r\\".contains(byte)) {
            self.sums.extend([hex::encode(content.digest.finalize()).as_bytes(), b"  ", name, b"\n"].concat());
        }
        Ok(())
    }
}

/// Reads exactly as much of a file as it had at first, and hashes it.
struct Hashed {
    file: fs_err::File,
    left: u64,
    digest: Sha256,
}

impl Read for Hashed {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = usize::try_from(self.left).unwrap_or(usize::MAX).min(buffer.len());
        let length = self.file.read(&mut buffer[..wanted])?;
        if length == 0 && wanted > 0 {
            let message = format!("{} became shorter while it was read", self.file.path().display());
            return Err(io::Error::other(message));
        }
        self.digest.update(&buffer[..length]);
        self.left -= length as u64;
        Ok(length)
    }
}
