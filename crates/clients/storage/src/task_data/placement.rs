//! Copies an input from the cache into the folder of a run.

use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use muster_aws::sha256_hex;
use muster_stdx::{FileLock, LockMode};

use crate::{local, name};

/// In a shared folder, this folder records the source of each file that was fetched.
const SOURCES: &str = ".muster-inputs";

/// Where an input goes.
#[derive(Debug, Clone, Copy)]
pub enum InputTarget<'a> {
    /// A path in the folder of one run.
    Own(&'a Path),
    /// A path in the current folder, which has other people's files too.
    Shared(&'a Path),
}

/// The files of a tree, or a file itself, in order. Each has its path, and its name below the top.
pub fn files_below(top: &Path) -> io::Result<Vec<(PathBuf, String)>> {
    let (mut files, mut paths) = (Vec::new(), vec![top.to_owned()]);
    while let Some(path) = paths.pop() {
        if path.is_file() {
            let name = name::from_path(path.strip_prefix(top).unwrap_or(&path));
            files.push((path, name));
        } else if path.is_dir() && (path == top || !path.is_symlink()) {
            for entry in fs_err::read_dir(&path)? {
                paths.push(entry?.path());
            }
        }
    }
    files.sort();
    Ok(files)
}

/// A task may change its copy, so it gets no link. File systems that can share the blocks do so. `source` names the input.
pub(super) fn place(from: &Path, target: InputTarget<'_>, source: &str) -> io::Result<()> {
    let (InputTarget::Own(to) | InputTarget::Shared(to)) = target;
    if !from.is_dir() {
        to.parent().map_or(Ok(()), fs_err::create_dir_all)?;
        return match target {
            InputTarget::Own(_) => copy_file(from, to),
            InputTarget::Shared(_) => place_among_others(from, to, source),
        };
    }
    fs_err::create_dir_all(to)?;
    for entry in fs_err::read_dir(from)? {
        let entry = entry?;
        let below = to.join(entry.file_name());
        let target = match target {
            InputTarget::Own(_) => InputTarget::Own(&below),
            InputTarget::Shared(_) => InputTarget::Shared(&below),
        };
        place(&entry.path(), target, source)?;
    }
    Ok(())
}

fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    fs_err::copy(from, to)?;
    allow_execution(to)
}

/// Most storage systems have no modes, so a script with `#!` and a compiled program become executable.
pub(super) fn allow_execution(path: &Path) -> io::Result<()> {
    let file = fs_err::File::open(path)?;
    let mut start = Vec::new();
    (&file).take(4).read_to_end(&mut start)?;
    if start.starts_with(b"#!") || start == b"\x7fELF" {
        let mode = file.metadata()?.permissions().mode();
        file.set_permissions(std::fs::Permissions::from_mode(mode | ((mode & 0o444) >> 2)))?;
    }
    Ok(())
}

/// Replaces only a file that came from the same source. Runs that are reading that file keep their version.
fn place_among_others(from: &Path, to: &Path, source: &str) -> io::Result<()> {
    fs_err::create_dir_all(SOURCES)?;
    let path: PathBuf = Path::new(".").join(to).components().collect();
    let record = Path::new(SOURCES).join(sha256_hex(path.as_os_str().as_encoded_bytes()));
    let record = fs_err::OpenOptions::new().read(true).write(true).create(true).truncate(false).open(record)?;
    let record = FileLock::acquire(record, LockMode::Exclusive)?;
    let source = sha256_hex(source.as_bytes());
    if let Ok(existing) = to.symlink_metadata() {
        let has_same_size = existing.is_symlink() || existing.len() == from.metadata()?.len();
        if has_same_size && to.is_file() && local::md5(to)? == local::md5(from)? {
            return Ok(());
        }
        if io::read_to_string(&*record)? != source {
            let remedy = "remove it, or leave out `--cwd`, so that each run gets its own folder";
            return Err(io::Error::other(format!("it would overwrite another file, {}; {remedy}", to.display())));
        }
    }
    (&*record).rewind()?;
    (&*record).write_all(source.as_bytes())?;
    let new = tempfile::Builder::new().prefix(".muster-").tempfile_in(path.parent().unwrap_or(Path::new(".")))?;
    let new = new.into_temp_path();
    copy_file(from, &new)?;
    Ok(new.persist(to)?)
}
