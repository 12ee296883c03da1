//! Saves the backup that precedes a conversion.

use std::path::PathBuf;

use muster_app::error::Failure;
use muster_app::paths::Paths;
use muster_sql::Key;
use muster_stdx::create_private_dir;
use muster_store::StoreError;

use super::tables;
use crate::store::backend;
use crate::store::backup_file::write_state;

/// The folder of the backup in the state folder.
pub(crate) const FOLDER: &str = "before-format-5";

pub(super) fn backup_file(paths: &Paths) -> PathBuf {
    paths.state.join(FOLDER).join("state.muster-backup")
}

pub(super) fn save(paths: &Paths) -> Result<(), StoreError> {
    write(paths).map_err(|failure| StoreError::Unusable {
        message: format!("the state was not converted, because its backup failed: {}", failure.message()),
        hint: "remove that cause, and repeat the command".to_owned(),
    })
}

/// The backup of a shared state is encrypted with its key, since the database has no secret in plain text either.
fn write(paths: &Paths) -> Result<(), Failure> {
    let folder = paths.state.join(FOLDER);
    // A killed conversion may have left a part of its backup.
    if folder.exists() {
        fs_err::remove_dir_all(&folder)?;
    }
    create_private_dir(&folder)?;
    let configured = if backend::server(paths)?.is_some() { backend::Configured::read()? } else { None };
    let key = configured.map(|configured| Key::read(&configured.key_file));
    let key = key.transpose().map_err(StoreError::from)?;
    write_state(&backup_file(paths), key.as_ref(), &|_| true, paths, &tables::unconverted_documents(paths)?)?;
    Ok(fs_err::File::open(&paths.state)?.sync_all()?)
}
