//! Converts a state of version 0.3 before its first change. That locks out 0.3, which would erase what it does not know.

use std::io;

use muster_app::paths::Paths;
use muster_app::report::Reporter;
use muster_sql::{CONTROL, Connection, LeaseEntry, Schema};
use muster_stdx::create_private_dir;
use muster_store::StoreError;
use muster_store_sql::{DOCUMENTS, DOCUMENTS_FILE, RECORDS, held_leases};

use super::{backend, migration};

/// The folder in the state folder that keeps the databases as they were before the conversion.
pub(crate) const COPY: &str = "before-format-4";

/// Fails while a controller of 0.3 runs, or one of its commands changes a cluster. Creates no state.
pub fn convert(paths: &Paths, reporter: &dyn Reporter) -> Result<(), StoreError> {
    if backend::server(paths)?.is_none() {
        migration::run(paths)?;
    }
    let is_converted_now = match open(paths, &RECORDS)? {
        Some(records) => records.finish_migration(&RECORDS, || {
            require_unused(&records, paths)?;
            if records.is_shared() { Ok(()) } else { keep_copy(paths).map_err(migration::failed) }
        })?,
        None => false,
    };
    if let Some(documents) = open(paths, &DOCUMENTS)? {
        documents.finish_migration(&DOCUMENTS, || Ok(()))?;
    }
    if is_converted_now {
        let copy = paths.state.join(COPY);
        let kept = if copy.exists() { format!("; the former one is in {}", copy.display()) } else { String::new() };
        reporter.warning(&format!("the state was converted, and version 0.3 can no longer use it{kept}"));
        migration::replace_reaper(paths).map_err(migration::failed)?;
    }
    Ok(())
}

pub(crate) fn is_converted(paths: &Paths) -> Result<bool, StoreError> {
    let Some(records) = open(paths, &RECORDS)? else { return Ok(false) };
    Ok(records.earlier_version(&RECORDS)?.is_none())
}

/// A state of 0.2 has its copy already. The folder appears when it is complete.
fn keep_copy(paths: &Paths) -> io::Result<()> {
    if paths.state.join(migration::COPY).exists() {
        return Ok(());
    }
    let copy = paths.state.join(COPY);
    let unfinished = copy.with_extension("unfinished");
    for earlier in [&unfinished, &copy].into_iter().filter(|folder| folder.exists()) {
        fs_err::remove_dir_all(earlier)?;
    }
    create_private_dir(&unfinished)?;
    for name in ["muster.db", DOCUMENTS_FILE].into_iter().filter(|name| paths.state.join(name).exists()) {
        muster_store_sql::snapshot(&paths.state.join(name), &unfinished.join(name))?;
    }
    fs_err::rename(unfinished, copy)?;
    fs_err::File::open(&paths.state)?.sync_all()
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
