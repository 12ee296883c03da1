//! Raises the formats of the tables, after a backup. That locks out earlier releases, which would ignore or erase what is new.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use muster_app::paths::Paths;
use muster_app::report::Reporter;
use muster_sql::{CONTROL, Connection, LeaseEntry, Schema};
use muster_stdx::{FileLock, LockMode};
use muster_store::{
    CLUSTERS, DocumentStore, Documents, Durability, Revision, StoreError, StoredDocument, Visit, Write,
};
use muster_store_sql::migrations::{self as stored, WHOLE_STATE};
use muster_store_sql::{DOCUMENTS, DOCUMENTS_FILE, RECORDS, SqlDocuments, held_leases};
use parking_lot::Mutex;

use super::state_files::{self, failed};
use super::{former_state, preview, reaper};
use crate::store::backend;
use crate::store::controller_dir::ControllerDir;
use crate::store::holder::holder;

/// The state folder whose tables this process has found to be current.
static CURRENT: Mutex<Option<PathBuf>> = Mutex::new(None);
/// The backup of a conversion of which the user has not been told yet.
static UNANNOUNCED: Mutex<Option<PathBuf>> = Mutex::new(None);

/// The documents of a state folder, or of the database that it belongs to. Their first use converts the tables.
pub fn documents(paths: &Paths) -> Documents {
    Documents::new(Arc::new(Converting { paths: paths.clone(), files: SqlDocuments::new(&paths.state) }))
}

/// Where the former state will be kept, if the tables have yet to be converted. Changes nothing.
pub fn pending_backup(paths: &Paths) -> Result<Option<PathBuf>, StoreError> {
    let records = earlier_version(paths, &RECORDS)?;
    if backend::server(paths)?.is_none() && state_files::is_used(paths, records)? {
        return Ok(Some(paths.state.join(state_files::COPY)));
    }
    let is_pending = records.is_some() || earlier_version(paths, &DOCUMENTS)?.is_some();
    Ok(is_pending.then(|| former_state::backup_file(paths)))
}

/// Tells the user if this process has converted the tables.
pub fn announce(reporter: &dyn Reporter) {
    if let Some(backup) = UNANNOUNCED.lock().take() {
        reporter.warning(&format!(
            "the state was converted, and earlier releases can no longer use it; the former state is kept in {}",
            backup.display()
        ));
    }
}

pub(crate) fn convert(paths: &Paths) -> Result<(), StoreError> {
    if preview::folder()?.is_some() || CURRENT.lock().as_ref() == Some(&paths.state) {
        return Ok(());
    }
    if pending_backup(paths)?.is_some() {
        let folder = fs_err::File::open(&paths.state).map_err(failed)?;
        let _lock = FileLock::acquire(folder, LockMode::Exclusive).map_err(failed)?;
        // Another process may have been faster.
        if let Some(backup) = pending_backup(paths)? {
            raise_formats(paths)?;
            *UNANNOUNCED.lock() = Some(backup);
        }
    }
    *CURRENT.lock() = Some(paths.state.clone());
    Ok(())
}

/// For the process that has moved the state to other tables.
pub(crate) fn check_again() {
    *CURRENT.lock() = None;
}

/// Converts the tables of a private copy of a state.
pub(crate) fn convert_copy(records: &Connection) -> Result<(), StoreError> {
    if records.migrate(&RECORDS, |_| Ok(()))? {
        stored::mark(records, WHOLE_STATE)?;
    }
    Ok(())
}

/// Converts a database that no program uses, within the exclusive transaction of a move.
pub(crate) fn convert_abandoned(database: &Connection) -> Result<(), StoreError> {
    database.apply_migrations(&RECORDS)?;
    if database.apply_migrations(&DOCUMENTS)? {
        stored::mark(database, WHOLE_STATE)?;
    }
    Ok(())
}

/// What starts the conversion, the number of the documents or an old file, goes last. So the next process finishes it after a crash.
fn raise_formats(paths: &Paths) -> Result<(), StoreError> {
    let earlier_documents = earlier_version(paths, &DOCUMENTS)?;
    let records = if let Some(server) = backend::server(paths)? {
        server.connection(&RECORDS)?
    } else if paths.database().exists() {
        Connection::open(&paths.database(), &RECORDS)?
    } else {
        // A state with only CAs or operators has no records. Its backup needs them, in the format of its release.
        let missing = earlier_documents.map_or(0, |version| DOCUMENTS.sqlite.len() - version);
        Connection::open(&paths.database(), &stored::earlier_records(missing))?
    };
    records.migrate(&RECORDS, |version| {
        require_unused(&records, paths)?;
        if !records.is_shared() && version < state_files::FIRST_FORMAT_WITH_DOCUMENTS {
            state_files::copy_databases(paths).map_err(failed)
        } else {
            former_state::save(paths)
        }
    })?;

    // Earlier programs refuse the state from here on, so the files no longer change.
    let documents = unconverted_documents(paths)?;
    let files = if records.is_shared() { Vec::new() } else { state_files::list(&paths.state).map_err(failed)? };
    state_files::import(&paths.state, &files, &documents).map_err(failed)?;

    let mut names: Vec<String> = files.iter().map(|path| path.to_string_lossy().into_owned()).collect();
    if earlier_documents.is_some() {
        names.extend(documents.names()?);
    }
    stored::mark(&records, WHOLE_STATE)?;
    // The records of these clusters may be lost. They are converted when they have been adopted.
    names.iter().filter_map(|name| cluster_of_saved_file(name)).try_for_each(|name| stored::mark(&records, name))?;

    reaper::replace(paths).map_err(failed)?;
    if let Some(tables) = open(paths, &DOCUMENTS)? {
        tables.migrate(&DOCUMENTS, |_| Ok(()))?;
    }
    state_files::retire(&paths.state, &files).map_err(failed)
}

fn cluster_of_saved_file(document: &str) -> Option<&str> {
    match document.split('/').collect::<Vec<_>>()[..] {
        [CLUSTERS, cluster, "made-from", "main"] => Some(cluster),
        _ => None,
    }
}

/// This release converts the state before it takes a lease or becomes a controller, so all holders are of an earlier one.
fn require_unused(records: &Connection, paths: &Paths) -> Result<(), StoreError> {
    let has_controller = if records.is_shared() {
        // The names of the leases of standbys begin in the same way.
        LeaseEntry::list(records, CONTROL)?.iter().any(LeaseEntry::is_held)
    } else {
        ControllerDir::of(paths).is_locked().map_err(failed)?
    };
    if has_controller {
        return Err(StoreError::InUse { user: "the controller".to_owned() });
    }

    let me = holder("").map_err(|failure| failed(io::Error::other(failure.message())))?;
    let leases = match stored::leases_before_documents(records, &me)? {
        Some(leases) => leases,
        None => held_leases(records, &me)?,
    };
    leases.first().map_or(Ok(()), |lease| {
        let holder = &lease.holder;
        Err(StoreError::InUse { user: format!("`{}` (process {} on {})", holder.command, holder.pid, holder.host) })
    })
}

/// The documents as they are.
pub(super) fn unconverted_documents(paths: &Paths) -> Result<Documents, StoreError> {
    let store = match backend::server(paths)? {
        Some(server) => SqlDocuments::on_server(&server),
        None => SqlDocuments::new(&paths.state),
    };
    Ok(Documents::new(Arc::new(store)))
}

fn earlier_version(paths: &Paths, schema: &Schema) -> Result<Option<usize>, StoreError> {
    let Some(tables) = open(paths, schema)? else { return Ok(None) };
    Ok(tables.earlier_version(schema)?)
}

/// `None` if the file does not exist.
pub(crate) fn open(paths: &Paths, schema: &Schema) -> Result<Option<Connection>, StoreError> {
    if let Some(server) = backend::server(paths)? {
        return Ok(Some(server.connection(schema)?));
    }
    let file = if schema.lock == RECORDS.lock { paths.database() } else { paths.state.join(DOCUMENTS_FILE) };
    file.exists().then(|| Connection::open(&file, schema)).transpose()
}

struct Converting {
    paths: Paths,
    files: SqlDocuments,
}

impl Converting {
    fn with<T>(&self, work: impl FnOnce(&SqlDocuments) -> Result<T, StoreError>) -> Result<T, StoreError> {
        if let Some(copy) = preview::folder()? {
            return work(&SqlDocuments::new(&copy));
        }
        convert(&self.paths)?;
        match backend::server(&self.paths)? {
            Some(server) => work(&SqlDocuments::on_server(&server)),
            None => work(&self.files),
        }
    }
}

impl DocumentStore for Converting {
    fn get(&self, name: &str) -> Result<Option<StoredDocument>, StoreError> {
        self.with(|store| store.get(name))
    }

    fn list(&self, prefix: &str) -> Result<Vec<StoredDocument>, StoreError> {
        self.with(|store| store.list(prefix))
    }

    fn names(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        self.with(|store| store.names(prefix))
    }

    fn scan(&self, visit: Visit<'_>) -> Result<(), StoreError> {
        self.with(|store| store.scan(visit))
    }

    fn commit(&self, writes: Vec<Write>, durability: Durability) -> Result<Revision, StoreError> {
        self.with(|store| store.commit(writes, durability))
    }
}
