//! Converts a state of version 0.3 before its first change. That locks out 0.3, which would erase what it does not know.

use std::path::PathBuf;

use muster_app::error::Failure;
use muster_app::paths::Paths;
use muster_app::report::Reporter;
use muster_sql::{CONTROL, Connection, Key, LeaseEntry, Schema};
use muster_stdx::create_private_dir;
use muster_store::StoreError;
use muster_store_sql::{DOCUMENTS, DOCUMENTS_FILE, RECORDS, held_leases};

use super::backup::file::write_state;
use super::{backend, migration};

/// The folder in the state folder that keeps a backup from before the conversion.
pub(crate) const COPY: &str = "before-format-4";

/// Fails while a controller of 0.3 runs, or one of its commands changes a cluster. Creates no state.
pub fn convert(paths: &Paths, reporter: &dyn Reporter) -> Result<(), StoreError> {
    if backend::server(paths)?.is_none() {
        migration::run(paths)?;
    }
    let is_converted_now = match open(paths, &RECORDS)? {
        Some(records) => records.finish_migration(&RECORDS, || {
            require_unused(&records, paths)?;
            save_backup(paths).map_err(|failure| StoreError::Unusable {
                message: format!("the state was not converted, because its backup failed: {}", failure.message()),
                hint: "remove that cause, and repeat the command".to_owned(),
            })
        })?,
        None => false,
    };
    if let Some(documents) = open(paths, &DOCUMENTS)? {
        documents.finish_migration(&DOCUMENTS, || Ok(()))?;
    }
    if is_converted_now {
        reporter.warning(&format!(
            "the state was converted, and version 0.3 can no longer use it; that version can restore the backup {}",
            backup_file(paths).display()
        ));
        migration::replace_reaper(paths).map_err(migration::failed)?;
    }
    Ok(())
}

/// Version 0.3 keeps CAs and operators without records. The conversion and its backup begin with those, so they are
/// created in the format of that version.
pub(super) fn add_missing_records(paths: &Paths) -> Result<(), StoreError> {
    let documents = paths.state.join(DOCUMENTS_FILE);
    if paths.database().exists() || !documents.exists() {
        return Ok(());
    }
    if Connection::open(&documents, &DOCUMENTS)?.earlier_version(&DOCUMENTS)?.is_some() {
        let sqlite = &RECORDS.sqlite[..RECORDS.sqlite.len() - RECORDS.deferred];
        Connection::open(&paths.database(), &Schema { sqlite, deferred: 0, ..RECORDS })?;
    }
    Ok(())
}

pub fn is_converted(paths: &Paths) -> Result<bool, StoreError> {
    let Some(records) = open(paths, &RECORDS)? else { return Ok(false) };
    Ok(records.earlier_version(&RECORDS)?.is_none())
}

/// That of a shared state is encrypted with its key, since the database has no secret in plain text either.
fn save_backup(paths: &Paths) -> Result<(), Failure> {
    let folder = paths.state.join(COPY);
    // A killed conversion may have left a part of its backup.
    if folder.exists() {
        fs_err::remove_dir_all(&folder)?;
    }
    create_private_dir(&folder)?;
    let key = backend::Configured::read()?.map(|configured| Key::read(&configured.key_file));
    let key = key.transpose().map_err(StoreError::from)?;
    write_state(&backup_file(paths), key.as_ref(), &|_| true, paths, &migration::documents(paths))?;
    Ok(fs_err::File::open(&paths.state)?.sync_all()?)
}

/// Where the conversion saves its backup.
pub fn backup_file(paths: &Paths) -> PathBuf {
    paths.state.join(COPY).join("state.muster-backup")
}

/// `None` if the file does not exist.
fn open(paths: &Paths, schema: &Schema) -> Result<Option<Connection>, StoreError> {
    if let Some(server) = backend::server(paths)? {
        return Ok(Some(server.connection(schema)?));
    }
    let file = if schema.lock == RECORDS.lock { paths.database() } else { paths.state.join(DOCUMENTS_FILE) };
    file.exists().then(|| Connection::open(&file, schema)).transpose()
}

/// This version converts the state before it takes a lease or becomes a controller, so all that are found are older.
fn require_unused(records: &Connection, paths: &Paths) -> Result<(), StoreError> {
    let has_controller = if records.is_shared() {
        LeaseEntry::list(records, CONTROL)?.iter().any(LeaseEntry::is_held)
    } else {
        migration::controller_runs(paths).map_err(migration::failed)?
    };
    migration::refuse_older(has_controller, &held_leases(records, &migration::this_process()?)?)
}
