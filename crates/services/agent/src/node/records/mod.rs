//! Reads and writes the records that the agent keeps on its node, and notices those that are damaged.
//!
//! Most records are one JSON value, which parses only if it is complete. The caller chooses what damage leads to:
//!
//! - [`read`] fails, for a record that must never count as missing.
//! - [`read_or_set_aside`] goes on without the record, and the status of the node reports the loss.
//! - [`read_or_ignore`] goes on silently, for a record that is made again without any loss.
//! - [`read_or_repair`] lets the caller rebuild the record.

mod damaged;

use std::io;
use std::path::{Path, PathBuf};

use parking_lot::ReentrantMutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) use damaged::{DamagedRecords, Loss};

/// Keeps a second reader from setting aside the record that the first one has just written anew.
static REPAIRING: ReentrantMutex<()> = ReentrantMutex::new(());

/// It does not have the message of the parser, which may quote a secret.
#[derive(Debug, thiserror::Error)]
#[error("the record {} is damaged", path.display())]
struct Damage {
    path: PathBuf,
}

pub(crate) fn damage(path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, Damage { path: path.to_owned() })
}

pub(crate) fn is_damage(error: &io::Error) -> bool {
    error.get_ref().is_some_and(<dyn std::error::Error + Send + Sync>::is::<Damage>)
}

/// `None` if there is no such record.
pub(crate) fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    read_or_repair(path, parse_json, |_| Err(damage(path)))
}

/// Moves a damaged record to the [`DamagedRecords`] of its folder.
pub(crate) fn read_or_set_aside<T: DeserializeOwned>(path: &Path, loss: Loss) -> io::Result<Option<T>> {
    read_or_repair(path, parse_json, |_| DamagedRecords::beside(path).take(path, loss).map(|()| None))
}

/// Also `None` if the disk fails.
pub(crate) fn read_or_ignore<T: DeserializeOwned>(path: &Path) -> Option<T> {
    read(path).unwrap_or_else(|error| {
        tracing::warn!(%error, "going on without a record");
        None
    })
}

/// `repair` gets the content that `parse` has refused.
pub(crate) fn read_or_repair<T>(
    path: &Path,
    parse: impl Fn(&[u8]) -> Option<T>,
    repair: impl FnOnce(&[u8]) -> io::Result<Option<T>>,
) -> io::Result<Option<T>> {
    let Some(first) = content(path)? else { return Ok(None) };
    if let Some(record) = parse(&first) {
        return Ok(Some(record));
    }

    let _alone = REPAIRING.lock();
    let Some(second) = content(path)? else { return Ok(None) };
    parse(&second).map_or_else(|| repair(&second), |record| Ok(Some(record)))
}

pub(crate) fn parse_json<T: DeserializeOwned>(content: &[u8]) -> Option<T> {
    serde_json::from_slice(content).ok()
}

/// Returns when the record is on the disk.
pub(crate) fn write(path: &Path, record: &impl Serialize) -> io::Result<()> {
    muster_stdx::write_atomic(path, &serde_json::to_vec(record)?, 0o600)
}

pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match fs_err::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

fn content(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs_err::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        content => content.map(Some),
    }
}
