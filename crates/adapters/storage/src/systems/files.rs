//! The file system of this machine.

use std::fs::{File, Metadata, Permissions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;

use crate::error::found;
use crate::system::{Part, System, Upload};
use crate::{Entry, ErrorKind, Kind, Result, StorageError};

pub(super) struct Files;

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

pub(crate) async fn read_range(file: Arc<File>, range: Range<u64>) -> Result<Bytes> {
    blocking(move || Ok(read_at(&file, &range)?.into())).await
}

fn read_at(file: &File, range: &Range<u64>) -> io::Result<Vec<u8>> {
    let mut data = vec![0; usize::try_from(range.end - range.start).map_err(io::Error::other)?];
    file.read_exact_at(&mut data, range.start)?;
    Ok(data)
}

fn entry(name: String, metadata: &Metadata) -> Entry {
    let modified = metadata.modified().ok().and_then(|time| time.try_into().ok());
    let (kind, size) = match metadata {
        _ if metadata.is_dir() => (Kind::Folder, 0),
        _ if metadata.is_file() => (Kind::File, metadata.len()),
        _ => (Kind::Special, 0),
    };
    let mode = Some(metadata.permissions().mode() & 0o777);
    Entry { name, kind, size, modified, mode, source_modified: modified, ..Entry::default() }
}

/// Errors name no path, since the caller adds the one that the user knows.
#[expect(clippy::disallowed_methods, reason = "see above")]
#[async_trait]
impl System for Files {
    async fn stat(&self, path: &str) -> Result<Entry> {
        match std::fs::metadata(path) {
            Err(error) if [io::ErrorKind::NotFound, io::ErrorKind::NotADirectory].contains(&error.kind()) => {
                Err(StorageError::not_found())
            }
            metadata => Ok(entry(String::new(), &metadata?)),
        }
    }

    /// Links to files count as these files.
    async fn list(&self, folder: &str, _: bool) -> Result<Vec<Entry>> {
        let folder = folder.to_owned();
        blocking(move || {
            let mut entries = Vec::new();
            for child in std::fs::read_dir(folder)? {
                let child = child?;
                let Some(own) = found(child.metadata().map_err(StorageError::from))? else { continue };
                let linked = own.is_symlink().then(|| std::fs::metadata(child.path()).ok()).flatten();
                let metadata = linked.filter(Metadata::is_file).unwrap_or(own);
                entries.push(match child.file_name().into_string() {
                    Ok(name) => entry(name, &metadata),
                    Err(name) => Entry { kind: Kind::Misnamed, ..entry(name.to_string_lossy().into(), &metadata) },
                });
            }
            Ok(entries)
        })
        .await
    }

    async fn read(&self, path: &str, expected: &Entry, range: Range<u64>) -> Result<Bytes> {
        let (path, identity) = (path.to_owned(), expected.identity());
        blocking(move || {
            let file = File::open(path)?;
            let data = read_at(&file, &range);
            if entry(String::new(), &file.metadata()?).identity() != identity {
                return Err(StorageError::changed());
            }
            Ok(data?.into())
        })
        .await
    }

    async fn begin(&self, upload: &Upload, source: &Entry) -> Result<String> {
        self.abort(upload).await?;
        let (path, mode) = (upload.partial_path(), source.mode.map_or(0o666, |_| 0o600));
        let mut options = File::options();
        std::os::unix::fs::OpenOptionsExt::mode(options.write(true).create_new(true), mode);
        blocking(move || Ok(options.open(path).map(|_| String::new())?)).await
    }

    async fn write_part(&self, upload: &Upload, part: &Part, data: Bytes) -> Result<String> {
        let (path, offset) = (upload.partial_path(), part.range.start);
        blocking(move || Ok(File::options().write(true).open(path)?.write_all_at(&data, offset)?)).await?;
        Ok(String::new())
    }

    /// After a power failure, recorded parts may be missing on the disk.
    async fn confirm(&self, upload: &Upload, parts: &[Part]) -> Result<Vec<Part>> {
        let (path, mut parts) = (upload.partial_path(), parts.to_vec());
        blocking(move || {
            let file = File::open(path)?;
            parts.retain(|part| read_at(&file, &part.range).is_ok_and(|data| crc32fast::hash(&data) == part.crc32));
            Ok(parts)
        })
        .await
    }

    async fn finish(&self, upload: &Upload, source: &Entry, _: &[Part]) -> Result<()> {
        let (partial, path, source) = (upload.partial_path(), upload.path.clone(), source.clone());
        blocking(move || {
            let file = File::options().write(true).open(&partial)?;
            source.mode.map_or(Ok(()), |mode| file.set_permissions(Permissions::from_mode(mode)))?;
            source.modified.map_or(Ok(()), |time| file.set_modified(time.into()))?;
            file.sync_all()?;
            Ok(std::fs::rename(partial, path)?)
        })
        .await
    }

    async fn abort(&self, upload: &Upload) -> Result<()> {
        found(self.remove(&upload.partial_path(), Kind::File).await).map(drop)
    }

    async fn rename(&self, from: &str, to: &str) -> Result<bool> {
        Ok(std::fs::rename(from, to).map(|()| true)?)
    }

    async fn make_folder(&self, path: &str) -> Result<()> {
        std::fs::create_dir_all(path).map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => StorageError::new(ErrorKind::Exists, "it is a file, not a folder"),
            _ => error.into(),
        })
    }

    async fn remove(&self, path: &str, kind: Kind) -> Result<()> {
        Ok(if kind == Kind::Folder { std::fs::remove_dir(path) } else { std::fs::remove_file(path) }?)
    }
}
