//! Fetches pinned files and commits, and keeps the latest ones.

use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use muster_cloudinit::{Pin, Source};
use muster_program::Room;
use tempfile::TempDir;

use super::installed::sha256_of;
use crate::apply::shell::SHELL;
use crate::apply::steps::context::blocking;
use crate::apply::steps::{Context, StepError};
use crate::apply::subprocess;

/// The agent's folder with the archives that were used last, so that a repair or revert needs no server. The owner also puts
/// files there.
const DOWNLOADS: &str = "downloads";
/// A folder in it for what the current run has fetched but not installed yet.
const NEW: &str = ".muster-new";

const KEPT_BYTES_MAX: u64 = 512 << 20;

/// A file with the right checksum. Dropping this value deletes a new file, so a step that fails leaves no download.
pub(super) struct Fetched {
    path: PathBuf,
    /// Where `keep` moves it.
    kept_path: PathBuf,
    is_settled: bool,
}

impl Fetched {
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// After its installation.
    pub(super) fn keep(mut self) -> Result<(), StepError> {
        self.is_settled = true;
        let file = fs_err::File::open(&self.path).map_err(StepError::read(&self.path))?;
        if file.metadata().map_err(StepError::read(&self.path))?.len() > KEPT_BYTES_MAX {
            return fs_err::remove_file(&self.path).map_err(StepError::write(&self.path));
        }
        file.file().set_modified(SystemTime::now()).map_err(StepError::write(&self.path))?;
        fs_err::rename(&self.path, &self.kept_path).map_err(StepError::write(&self.kept_path))
    }

    /// A file from before this run may be needed for a revert, unless it takes more space than its disk has left.
    fn is_worth_keeping(&self) -> bool {
        let has_room = || Ok::<_, io::Error>(fs_err::metadata(&self.path)?.len() <= Room::of(&self.path)?.bytes);
        self.path == self.kept_path && has_room().unwrap_or(false)
    }
}

impl Drop for Fetched {
    fn drop(&mut self) {
        if !self.is_settled
            && !self.is_worth_keeping()
            && let Err(error) = fs_err::remove_file(&self.path)
        {
            tracing::warn!(%error, "cannot delete a download");
        }
    }
}

pub(super) async fn fetch(source: &Source, context: &mut Context<'_>) -> Result<Fetched, StepError> {
    let path = fetch_with_retries(source, "3", context).await?;
    let kept_path = context.scratch.with_file_name(DOWNLOADS).join(source.file_name());
    let fetched = Fetched { path, kept_path, is_settled: false };
    if matches!(source.pin, Pin::Commit(_)) {
        let path = fetched.path.clone();
        if let Some(name) = blocking(move || first_lfs_pointer(&path).map_err(StepError::read(&path))).await? {
            context.machine.warn(format!("{name} is only a pointer of Git LFS; fetch such files with `url`"));
        }
    }
    Ok(fetched)
}

/// The name of such a file in a tar archive. There, the content of each file begins a block, and follows one with its name.
fn first_lfs_pointer(archive: &Path) -> io::Result<Option<String>> {
    const POINTER: &[u8] = b"version https://git-lfs.github.com/spec/";
    const NAME_BYTES: usize = 100;
    let mut reader = io::BufReader::new(fs_err::File::open(archive)?);
    let mut header = [0; 512];
    let mut block = [0; 512];
    loop {
        match reader.read_exact(&mut block) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            read => read?,
        }
        if block.starts_with(POINTER) {
            return Ok(Some(String::from_utf8_lossy(&header[..NAME_BYTES]).trim_end_matches('\0').to_owned()));
        }
        header = block;
    }
}

/// Before any step runs. A server that cannot be reached is an error only if the owner has offered to fetch the source:
/// earlier steps may yet make it reachable. They may also make room.
pub(in crate::apply) async fn verify(
    source: &Source,
    is_offered: bool,
    context: &mut Context<'_>,
) -> Result<(), StepError> {
    match fetch_with_retries(source, "0", context).await {
        Err(error @ (StepError::Checksum { .. } | StepError::NoCommit { .. })) => Err(error),
        Err(error @ StepError::Unreachable { .. }) if is_offered => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// A folder for `subprocess::fill` to download into.
pub(super) fn temporary_folder(scratch: &Path) -> Result<TempDir, StepError> {
    let new = scratch.with_file_name(DOWNLOADS).join(NEW);
    muster_stdx::create_private_dir(&new).and_then(|()| TempDir::new_in(&new)).map_err(StepError::write(&new))
}

async fn fetch_with_retries(source: &Source, retries: &str, context: &mut Context<'_>) -> Result<PathBuf, StepError> {
    let folder = context.scratch.with_file_name(DOWNLOADS);
    let new = folder.join(NEW).join(source.file_name());
    for file in [folder.join(source.file_name()), new.clone()] {
        if file.exists() && check(source, &file).await.is_ok() {
            return Ok(file);
        }
    }

    let temporary = temporary_folder(context.scratch)?;
    let room = Room::of(&folder).map_err(StepError::read(&folder))?;
    let mut command = subprocess::command(Path::new(SHELL), &["-c", Source::SCRIPT, "fetch"]);
    command.arg(temporary.path()).arg(room.bytes.to_string()).envs(source.variables()).env("MUSTER_RETRIES", retries);
    let name = Source::short_name(source.url.expose()).to_owned();
    match subprocess::fill(context, command, temporary.path()).await? {
        0 => {}
        Source::NO_COMMIT => return Err(StepError::NoCommit { name }),
        Source::NO_ROOM => return Err(StepError::no_room(&folder)),
        _ => return Err(StepError::Unreachable { name }),
    }

    let file = temporary.path().join(Source::FILE);
    check(source, &file).await?;
    fs_err::rename(file, &new).map_err(StepError::write(&new))?;
    Ok(new)
}

/// Deletes a wrong file. git has checked the content of a commit.
async fn check(source: &Source, file: &Path) -> Result<(), StepError> {
    let Pin::Sha256(wanted) = &source.pin else { return Ok(()) };
    let path = file.to_owned();
    let found = blocking(move || sha256_of(&path)).await?;
    if found == *wanted {
        return Ok(());
    }
    fs_err::remove_file(file).map_err(StepError::write(file))?;
    Err(StepError::Checksum { message: source.mismatch(&found) })
}

/// At the end of a run: deletes what it has fetched but not installed, and the oldest of the other files. The files of `due`
/// sources stay, since the owner may have sent them for its next attempt.
pub(in crate::apply) fn forget_downloads(scratch: &Path, due: &[Source]) -> io::Result<()> {
    let folder = scratch.with_file_name(DOWNLOADS);
    if !folder.exists() {
        return Ok(());
    }
    let due: BTreeSet<PathBuf> = due.iter().map(|source| folder.join(source.file_name())).collect();
    let mut downloads = Vec::new();
    for entry in fs_err::read_dir(&folder)? {
        let entry = entry?;
        let found = entry.metadata()?;
        if found.is_dir() {
            fs_err::remove_dir_all(entry.path())?;
        } else if !due.contains(&entry.path()) {
            downloads.push((found.modified()?, found.len(), entry.path()));
        }
    }

    downloads.sort();
    let mut room = KEPT_BYTES_MAX;
    for (_, size, path) in downloads.into_iter().rev() {
        match room.checked_sub(size) {
            Some(left) => room = left,
            None => fs_err::remove_file(path)?,
        }
    }
    Ok(())
}
