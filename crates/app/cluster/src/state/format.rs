//! Converts a state of version 0.3 before its first change. That locks out 0.3, which would erase what it does not know.

use muster_app::paths::Paths;
use muster_sql::{CONTROL, Connection, LeaseEntry, Schema};
use muster_store::StoreError;
use muster_store_sql::{DOCUMENTS, DOCUMENTS_FILE, RECORDS, held_leases};

use super::{backend, migration};

/// Fails while a controller of 0.3 runs, or one of its commands changes a cluster. Creates no file.
pub fn convert(paths: &Paths) -> Result<(), StoreError> {
    if backend::server(paths)?.is_none() {
        migration::run(paths)?;
    }
    let is_converted_now = match open(paths, &RECORDS)? {
        Some(records) => records.finish_migration(&RECORDS, || require_unused(&records, paths))?,
        None => false,
    };
    if let Some(documents) = open(paths, &DOCUMENTS)? {
        documents.finish_migration(&DOCUMENTS, || Ok(()))?;
    }
    if is_converted_now {
        migration::replace_reaper(paths).map_err(migration::failed)?;
    }
    Ok(())
}

pub(crate) fn is_converted(paths: &Paths) -> Result<bool, StoreError> {
    let Some(records) = open(paths, &RECORDS)? else { return Ok(false) };
    Ok(records.earlier_version(&RECORDS)?.is_none())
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
