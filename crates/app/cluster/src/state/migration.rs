//! Converts a state folder whose keys and records are files into one with documents.
//!
//! The old files are moved away last, and their presence starts the conversion. So after a crash, the next process finishes it
//! before it reads or writes anything.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use muster_app::paths::Paths;
use muster_queue_sql::QUEUE_FILE;
use muster_stdx::{FileLock, LockMode, create_private_dir, write_atomic};
use muster_store::{
    DocumentStore, Documents, Durability, Lease, LeaseHolder, Revision, Store as _, StoreError, StoredDocument, Write,
};
use muster_store_sql::{SqlDocuments, SqlStore};

use super::backup::file::queue_file;
use super::holder::holder;
use super::{backend, files, format};
use crate::expiry::process as reaper;

/// The folder in the state folder that keeps the old state.
pub(crate) const COPY: &str = "before-format-3";

/// The documents of a state folder, which is converted when they are first used, or those of the database that it belongs to.
pub fn documents(paths: &Paths) -> Documents {
    let store = SqlDocuments::new(&paths.state);
    Documents::new(Arc::new(Converting { paths: paths.clone(), is_current: AtomicBool::new(false), store }))
}

/// Where the old state will be kept, if the state folder has yet to be converted.
pub fn pending_copy(paths: &Paths) -> Result<Option<PathBuf>, StoreError> {
    let has_old_files = !files::old(&paths.state).map_err(failed)?.is_empty();
    Ok(has_old_files.then(|| paths.state.join(COPY)))
}

/// Converts the state folder if it has old files.
pub fn run(paths: &Paths) -> Result<(), StoreError> {
    if pending_copy(paths)?.is_none() {
        return format::add_missing_records(paths);
    }
    let folder = fs_err::File::open(&paths.state).map_err(failed)?;
    let _lock = FileLock::acquire(folder, LockMode::Exclusive).map_err(failed)?;
    if let Some(leases) = muster_store_sql::leases_of_old_format(&paths.database(), &this_process()?)? {
        refuse_older(controller_runs(paths).map_err(failed)?, &leases)?;
        copy_database(paths).map_err(failed)?;
    }
    // Older programs refuse the state from here on, so the files no longer change.
    let store = SqlStore::open(&paths.database())?;
    let old = files::old(&paths.state).map_err(failed)?;
    import(&paths.state, &old, &store.documents()).map_err(failed)?;
    if old.iter().any(|path| path.ends_with("pki/ca.key")) {
        replace_reaper(paths).map_err(failed)?;
    }
    // The exported certificate goes first: alone, it would not start the conversion again.
    let (exported, others): (Vec<_>, Vec<_>) = old.iter().partition(|path| *path == Path::new(files::EXPORTED));
    exported.into_iter().chain(others).try_for_each(|path| move_to_copy(&paths.state, path)).map_err(failed)
}

pub(super) fn this_process() -> Result<LeaseHolder, StoreError> {
    holder("").map_err(|failure| failed(io::Error::other(failure.message())))
}

pub(super) fn refuse_older(has_controller: bool, leases: &[Lease]) -> Result<(), StoreError> {
    if has_controller {
        return Err(StoreError::UsedByOlder { user: "the controller".to_owned() });
    }
    if let Some(Lease { holder, .. }) = leases.first() {
        let user = format!("`{}` (process {} on {})", holder.command, holder.pid, holder.host);
        return Err(StoreError::UsedByOlder { user });
    }
    Ok(())
}

pub(super) fn failed(source: io::Error) -> StoreError {
    StoreError::Io { operation: "convert the files of an older version", source: source.into() }
}

pub(super) fn controller_runs(paths: &Paths) -> io::Result<bool> {
    match fs_err::File::open(paths.state.join("controller/lock")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        file => Ok(matches!(FileLock::try_acquire(file?, LockMode::Exclusive), Ok(None))),
    }
}

fn copy_database(paths: &Paths) -> io::Result<()> {
    let copy = paths.state.join(COPY);
    let unfinished = copy.join("unfinished");
    if unfinished.exists() {
        fs_err::remove_dir_all(&unfinished)?;
    }
    create_private_dir(&unfinished)?;
    muster_store_sql::snapshot(&paths.database(), &unfinished.join("muster.db"))?;
    if queue_file(paths).exists() {
        // Its format changes when it is first opened.
        muster_store_sql::snapshot(&queue_file(paths), &unfinished.join(QUEUE_FILE))?;
        create_private_dir(&copy.join("tasks"))?;
        fs_err::rename(unfinished.join(QUEUE_FILE), copy.join("tasks").join(QUEUE_FILE))?;
    }
    fs_err::rename(unfinished.join("muster.db"), copy.join("muster.db"))?;
    fs_err::remove_dir(unfinished)?;
    fs_err::File::open(copy)?.sync_all()
}

/// Stores all files in one commit. A document that exists is newer than its file, or equal to it.
fn import(state: &Path, old: &[PathBuf], documents: &Documents) -> io::Result<()> {
    let mut writes = Vec::new();
    let has_controller_key = state.join(files::EXPORTED).with_extension("key").exists();
    for path in old.iter().filter(|path| has_controller_key || *path != Path::new(files::EXPORTED)) {
        let content = fs_err::read(state.join(path))?;
        if let Some(name) = files::document_name(&path.to_string_lossy(), &content)
            && !documents.contains(&name)?
        {
            writes.push(Write::put(name, content));
        }
    }
    Ok(documents.commit(writes).map(drop)?)
}

/// The old process would end at its next check, and nothing would remove the clusters that expire.
pub(super) fn replace_reaper(paths: &Paths) -> io::Result<()> {
    let is_needed = reaper::lock_file(paths).exists();
    if let Some(old) = reaper::holder(paths)?.filter(|old| old.pid != std::process::id()) {
        reaper::stop(paths, &old)?;
    }
    if is_needed { reaper::ensure(paths) } else { Ok(()) }
}

/// Copies instead of renaming, since the folder of the clusters may be on another disk. Overwrites nothing.
fn move_to_copy(state: &Path, path: &Path) -> io::Result<()> {
    let file = state.join(path);
    let content = fs_err::read(&file)?;
    let mut target = state.join(COPY).join(path);
    if fs_err::read(&target).is_ok_and(|earlier| earlier != content) {
        target.as_mut_os_string().push(format!(".{}", muster_types::Timestamp::now().as_nanosecond()));
    }
    create_private_dir(target.parent().unwrap_or(state))?;
    write_atomic(&target, &content, 0o600)?;
    if path == Path::new(files::EXPORTED) {
        return Ok(());
    }
    fs_err::remove_file(&file)?;
    // A file that returned after a power failure would bring back a deleted document.
    fs_err::File::open(file.parent().unwrap_or(state))?.sync_all()?;
    for folder in path.ancestors().skip(1).filter(|folder| folder.iter().count() > 2) {
        // Fails until the folder is empty.
        fs_err::remove_dir(state.join(folder)).ok();
    }
    Ok(())
}

struct Converting {
    paths: Paths,
    is_current: AtomicBool,
    store: SqlDocuments,
}

impl Converting {
    fn with<T>(&self, work: impl FnOnce(&SqlDocuments) -> Result<T, StoreError>) -> Result<T, StoreError> {
        if let Some(server) = backend::server(&self.paths)? {
            return work(&SqlDocuments::on_server(&server));
        }
        if !self.is_current.load(Ordering::Acquire) {
            run(&self.paths)?;
            self.is_current.store(true, Ordering::Release);
        }
        work(&self.store)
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

    fn commit(&self, writes: Vec<Write>, durability: Durability) -> Result<Revision, StoreError> {
        self.with(|store| store.commit(writes, durability))
    }
}
