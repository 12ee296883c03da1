//! Reads and writes the service's folder.
//!
//! ```text
//! config.json      the configuration
//! orders.json      the orders that machines have committed
//! status.json      the last status
//! files/NAME       loaders, kernels, initrds, images
//! sealed/MAC       what a machine has stored
//! incoming/        uploads that are not complete
//! ```

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use muster_stdx::{FileLock, LockMode, append_private, create_private_dir, write_atomic, write_whole};
use muster_types::Timestamp;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tempfile::TempPath;
use tokio::io::AsyncWriteExt as _;

use crate::{BootConfig, BootError, BootStatus, LOADERS, Mac, is_plain_name};

const CONFIG: &str = "config.json";
const ORDERS: &str = "orders.json";
const STATUS: &str = "status.json";
const UPLOAD_PAUSE_MAX: Duration = Duration::from_mins(1);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFile {
    pub name: String,
    pub bytes: u64,
    /// In hexadecimal.
    pub sha256: String,
}

/// The last few of each machine, also of one that has left the configuration: it may come back with the same order.
pub(crate) type Orders = BTreeMap<Mac, Vec<Commitment>>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Commitment {
    pub(crate) order: String,
    pub(crate) boot_id: String,
    pub(crate) is_installed: bool,
}

/// Inode, length and time of modification.
type FileVersion = (u64, u64, i64, i64);

pub(crate) struct Folder {
    path: PathBuf,
    hashes: Mutex<HashMap<String, (FileVersion, String)>>,
}

/// A complete upload on the disk. It is removed unless it is given a name.
pub(crate) struct Upload {
    path: TempPath,
    pub(crate) sha256: String,
}

/// Where the files are. A caller on the same machine may put them there itself, by renaming or linking.
pub fn files_folder(folder: &Path) -> PathBuf {
    folder.join("files")
}

pub fn read_config(folder: &Path) -> Result<Option<BootConfig>, BootError> {
    read_json(&folder.join(CONFIG))
}

/// The last status that a service has written, for when none runs. Empty if there is none.
pub fn read_status(folder: &Path) -> Result<BootStatus, BootError> {
    let mut status: BootStatus = match read_json(&folder.join(STATUS)) {
        // It is written without a sync.
        Err(BootError::Damaged { .. }) => BootStatus::default(),
        read => read?.unwrap_or_default(),
    };
    (status.time, status.serving) = (Timestamp::now(), None);
    let orders = read_orders(folder)?;
    for machine in read_config(folder)?.into_iter().flat_map(|config| config.machines) {
        let mut current = status.machines.remove(&machine.mac).unwrap_or_default().for_order(&machine.order);
        let commitment = commitment(&orders, machine.mac, &machine.order);
        (current.is_committed, current.is_installed) =
            (commitment.is_some(), commitment.is_some_and(|it| it.is_installed));
        status.machines.insert(machine.mac, current);
    }
    Ok(status)
}

pub(crate) fn read_orders(folder: &Path) -> Result<Orders, BootError> {
    Ok(read_json(&folder.join(ORDERS))?.unwrap_or_default())
}

pub(crate) fn commitment<'a>(orders: &'a Orders, mac: Mac, order: &str) -> Option<&'a Commitment> {
    orders.get(&mac)?.iter().find(|commitment| commitment.order == order)
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, BootError> {
    let Some(bytes) = if_found(fs_err::read(path))? else { return Ok(None) };
    // The parser's message could quote a secret.
    serde_json::from_slice(&bytes).map_err(|error| BootError::Damaged { path: path.to_owned(), line: error.line() })
}

pub(crate) fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Runs work that waits for the disk.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

impl Folder {
    pub(crate) fn open(path: &Path) -> Result<(Self, FileLock), BootError> {
        create_private_dir(path)?;
        let lock = FileLock::try_acquire(append_private(&path.join("lock"))?, LockMode::Exclusive)?;
        let lock = lock.ok_or_else(|| BootError::AlreadyRunning { folder: path.to_owned() })?;
        if_found(fs_err::remove_dir_all(path.join("incoming")))?;
        for name in ["files", "sealed", "incoming"] {
            create_private_dir(&path.join(name))?;
        }
        Ok((Self { path: path.to_owned(), hashes: Mutex::default() }, lock))
    }

    /// `None` if the name is not plain.
    pub(crate) fn file(&self, name: &str) -> Option<PathBuf> {
        is_plain_name(name).then(|| files_folder(&self.path).join(name))
    }

    /// Returns the file with its length; `None` if there is none.
    pub(crate) fn open_file(&self, name: &str) -> io::Result<Option<(fs_err::File, u64)>> {
        self.file(name).map_or(Ok(None), |path| open_with_length(&path))
    }

    pub(crate) fn sealed(&self, mac: Mac) -> PathBuf {
        self.path.join("sealed").join(mac.to_string())
    }

    pub(crate) fn write_config(&self, config: Option<&BootConfig>) -> io::Result<()> {
        write_atomic(&self.path.join(CONFIG), &serde_json::to_vec_pretty(&config)?, 0o600)
    }

    pub(crate) fn write_orders(&self, orders: &Orders) -> io::Result<()> {
        write_atomic(&self.path.join(ORDERS), &serde_json::to_vec_pretty(orders)?, 0o600)
    }

    pub(crate) fn write_status(&self, status: &BootStatus) -> io::Result<()> {
        write_whole(&self.path.join(STATUS), &serde_json::to_vec(status)?, 0o600)
    }

    /// Removes the sealed data of all other machines.
    pub(crate) fn keep_machines(&self, macs: &BTreeSet<Mac>) -> io::Result<()> {
        let folder = self.path.join("sealed");
        for name in names(&folder)?.iter().filter(|name| name.parse().is_ok_and(|mac| !macs.contains(&mac))) {
            if_found(fs_err::remove_file(folder.join(name)))?;
        }
        Ok(())
    }

    /// Returns the names of the files that were removed.
    pub(crate) fn keep_files(&self, kept: &BTreeSet<&str>) -> io::Result<Vec<String>> {
        let mut unused = names(&files_folder(&self.path))?;
        unused.retain(|name| is_plain_name(name) && !kept.contains(name.as_str()) && !LOADERS.contains(&name.as_str()));
        for name in &unused {
            if_found(fs_err::remove_file(files_folder(&self.path).join(name)))?;
            self.hashes.lock().remove(name);
        }
        Ok(unused)
    }

    /// Reads the files whose hashes are not known yet.
    pub(crate) fn list_files(&self) -> io::Result<Vec<StoredFile>> {
        let mut listed = Vec::new();
        for name in names(&files_folder(&self.path))? {
            let Some((file, bytes)) = self.open_file(&name)? else { continue };
            let version = version(&file.metadata()?);
            let known = self.hashes.lock().get(&name).filter(|(known, _)| *known == version).cloned();
            let sha256 = known.map_or_else(|| hash(file), |(_, sha256)| Ok(sha256))?;
            self.hashes.lock().insert(name.clone(), (version, sha256.clone()));
            listed.push(StoredFile { name, bytes, sha256 });
        }
        Ok(listed)
    }

    pub(crate) fn store_file(&self, name: &str, upload: Upload) -> io::Result<()> {
        let entry = (version(&fs_err::metadata(&upload.path)?), upload.sha256.clone());
        upload.rename(&self.file(name).ok_or(io::ErrorKind::InvalidFilename)?)?;
        self.hashes.lock().insert(name.to_owned(), entry);
        Ok(())
    }

    /// `None` if the body is longer than the limit.
    pub(crate) async fn receive<B>(&self, mut body: B, bytes_max: u64) -> io::Result<Option<Upload>>
    where
        B: hyper::body::Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Unpin,
    {
        if body.size_hint().lower() > bytes_max {
            return Ok(None);
        }
        let (file, path) = tempfile::NamedTempFile::new_in(self.path.join("incoming"))?.into_parts();
        let (mut file, mut hasher, mut length) = (tokio::fs::File::from_std(file), Sha256::new(), 0);
        loop {
            let frame = tokio::time::timeout(UPLOAD_PAUSE_MAX, body.frame()).await?;
            let Some(frame) = frame.map(|frame| frame.map_err(io::Error::other)) else { break };
            let Ok(data) = frame?.into_data() else { continue };
            length += data.len() as u64;
            if length > bytes_max {
                return Ok(None);
            }
            hasher.update(&data);
            file.write_all(&data).await?;
        }
        file.flush().await?;
        file.sync_all().await?;
        Ok(Some(Upload { path, sha256: hex::encode(hasher.finalize()) }))
    }
}

impl Upload {
    pub(crate) fn rename(self, target: &Path) -> io::Result<()> {
        self.path.persist(target)?;
        fs_err::File::open(target.parent().unwrap_or(target))?.sync_all()
    }
}

pub(crate) fn open_with_length(path: &Path) -> io::Result<Option<(fs_err::File, u64)>> {
    let Some(file) = if_found(fs_err::File::open(path))? else { return Ok(None) };
    let metadata = file.metadata()?;
    Ok(metadata.is_file().then_some((file, metadata.len())))
}

fn names(folder: &Path) -> io::Result<Vec<String>> {
    let entries = fs_err::read_dir(folder)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = entries.collect::<io::Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

fn version(metadata: &std::fs::Metadata) -> FileVersion {
    (metadata.ino(), metadata.len(), metadata.mtime(), metadata.mtime_nsec())
}

fn hash(mut file: fs_err::File) -> io::Result<String> {
    let (mut hasher, mut buffer) = (Sha256::new(), vec![0; 256 << 10]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hex::encode(hasher.finalize())),
            length => hasher.update(&buffer[..length]),
        }
    }
}
