//! Lists and verifies the backups in a folder or a storage system.

use std::io::Write as _;

use futures_util::TryStreamExt as _;
use muster_app::document::{Document, VERSION, Version};
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::restore::contents::{self, BackupContents};
use muster_sql::Key;
use muster_storage::{Entry, Kind, StorageError, StoragePath};
use muster_types::Timestamp;
use schemars::JsonSchema;
use serde::Serialize;

use super::ENDING;

/// The backups in a folder.
#[derive(Debug, Serialize, JsonSchema)]
pub struct BackupList {
    pub version: Version,
    pub folder: String,
    /// The oldest first.
    pub backups: Vec<StoredBackup>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct StoredBackup {
    pub name: String,
    pub bytes: Option<u64>,
    pub written_at: Option<Timestamp>,
}

impl Document for BackupList {}

pub async fn list(folder: &StoragePath) -> Result<BackupList, Failure> {
    let is_backup = |entry: &Entry| entry.kind == Kind::File && entry.name.ends_with(&format!(".{ENDING}"));
    let entries = Box::pin(folder.list()).await.map_err(|error| failed(&error))?.into_iter().filter(is_backup);
    let mut backups: Vec<_> =
        entries.map(|it| StoredBackup { name: it.name, bytes: it.size, written_at: it.modified }).collect();
    backups.sort_by_key(|backup| (backup.written_at, backup.name.clone()));
    Ok(BackupList { version: VERSION, folder: folder.location.to_string(), backups })
}

/// `place` is a backup, or a folder whose newest one is meant.
pub async fn verify(place: StoragePath, key: Option<&Key>, context: &Context) -> Result<BackupContents, Failure> {
    let (name, copy) = fetch(place, context).await?;
    contents::verify(&name, copy, key, context).await
}

/// Copies such a backup into a file without a name. Also returns where it is from.
pub async fn fetch(mut place: StoragePath, context: &Context) -> Result<(String, std::fs::File), Failure> {
    if place.stat().await.map_err(|error| failed(&error))?.is_folder() {
        let newest = list(&place).await?.backups.pop();
        place = place.join(&newest.ok_or_else(|| anyhow::anyhow!("{} has no file *.{ENDING}", place.location))?.name);
    }
    context.reporter.detail(&format!("Reading {}", place.location));

    muster_stdx::create_private_dir(&context.paths.state)?;
    let mut copy = tempfile::tempfile_in(&context.paths.state)?;
    let fetching = async {
        let (_, mut parts) = place.stream(&place.stat_file().await?).await?;
        while let Some(part) = parts.try_next().await? {
            copy.write_all(&part)?;
        }
        Ok(())
    };
    Box::pin(fetching).await.map_err(|error| failed(&error))?;
    Ok((place.location.to_string(), copy))
}

pub(super) fn failed(error: &StorageError) -> Failure {
    anyhow::anyhow!("{error}").into()
}
