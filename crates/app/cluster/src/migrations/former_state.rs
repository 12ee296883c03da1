//! Saves the backup that precedes a conversion, and deletes such backups when they protect nothing any more.

use std::path::PathBuf;

use muster_app::error::Failure;
use muster_app::paths::Paths;
use muster_pki::named::Authorities;
use muster_sql::Key;
use muster_stdx::create_private_dir;
use muster_store::{CLUSTERS, StoreError};
use muster_types::ClusterName;

use super::{state_files, steps, tables};
use crate::context::Context;
use crate::remove::remove_folder;
use crate::state::backend;
use crate::state::backup::file::{queue_file, write_state};

/// The folder of the backup in the state folder.
const FOLDER: &str = "before-format-5";
/// Where the conversion of versions 0.4 and 0.5 has saved its backup.
const EARLIER_FOLDER: &str = "before-format-4";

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

/// Deletes what conversions have kept of a cluster that is being removed.
pub(crate) fn forget(cluster: &ClusterName, context: &Context) -> Result<(), Failure> {
    remove_folder(&context.paths.state.join(state_files::COPY).join(CLUSTERS).join(cluster.as_str()))?;
    steps::forget(cluster, context)
}

/// The backups contain keys, so they leave with the last cluster, CA, operator or task of the state.
pub(crate) fn remove_if_unused(context: &Context) -> Result<(), Failure> {
    for folder in [EARLIER_FOLDER, FOLDER].map(|name| context.paths.state.join(name)) {
        if folder.exists() && is_unused(context)? {
            remove_folder(&folder)?;
            context.reporter.notice(&format!("{} was deleted, since nothing is left in the state", folder.display()));
        }
    }
    Ok(())
}

fn is_unused(context: &Context) -> Result<bool, Failure> {
    Ok(context.documents().at(CLUSTERS).is_empty()?
        && context.documents().at("controller").is_empty()?
        && Authorities::new(&context.documents()).names()?.is_empty()
        && !queue_file(&context.paths).exists())
}
