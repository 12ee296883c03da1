//! Writes the file of a backup: the records, every document, and the task queue. Its format is the same for both kinds of store.

use std::io;
use std::path::{Path, PathBuf};

use muster_app::error::Failure;
use muster_app::paths::Paths;
use muster_queue_sql::{QUEUE, QUEUE_FILE, UNMIGRATED_QUEUE, has_entries};
use muster_sql::{Connection, Key, Server};
use muster_store::{Documents, Durability, StoreError};
use muster_store_sql::migrations::earlier_records;
use muster_store_sql::{Keep, KeptFile, RECORDS, encrypted_file};

use crate::store::{backend, files};

/// Begins the names of temporary folders in the state folder.
pub const TEMPORARY: &str = ".backup-";

/// What a backup contains.
pub struct Written {
    pub clusters: usize,
    pub has_queue: bool,
}

/// The backup has the format that the state has, so the release that can use the state can also restore it.
pub(crate) fn write_state(
    file: &Path,
    key: Option<&Key>,
    is_wanted: &dyn Fn(&str) -> bool,
    paths: &Paths,
    documents: &Documents,
) -> Result<Written, Failure> {
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let beside = tempfile::Builder::new().prefix(".muster-").tempdir_in(folder)?;
    // What is to be encrypted never reaches the disk of the backup.
    let private = key.map(|_| tempfile::Builder::new().prefix(TEMPORARY).tempdir_in(&paths.state)).transpose()?;
    let work = private.as_ref().unwrap_or(&beside).path();
    let shared = backend::server(paths)?;
    let (records, queue) = match &shared {
        Some(server) => {
            let (records, queue) = (work.join("records.db"), work.join(QUEUE_FILE));
            export(server, &records, Some(&queue))?;
            (records, queue)
        }
        None => (paths.database(), queue_file(paths)),
    };
    let mut copy = work.join("backup");
    muster_store_sql::back_up(&records, &copy, |keep| {
        let mut keep_wanted = |entry: KeptFile| if is_wanted(&entry.path) { keep(entry) } else { Ok(()) };
        each_entry(shared.is_some(), paths, documents, &mut keep_wanted)
    })?;
    let has_queue = file_has_tasks(&queue).map_err(|error| {
        io::Error::other(format!("cannot read the task queue {}: {}", queue.display(), muster_stdx::chain(&error)))
    })?;
    if has_queue {
        muster_store_sql::snapshot(&queue, &work.join("queue"))?;
        muster_store_sql::add_queue(&copy, &work.join("queue"))?;
    }
    let clusters = backend::count_clusters(&Connection::existing(&copy, &RECORDS)?)?;
    if let Some(key) = key {
        let encrypted = beside.path().join("encrypted");
        encrypted_file::encrypt(key, fs_err::File::open(&copy)?, muster_stdx::append_private(&encrypted)?)?;
        copy = encrypted;
    }
    fs_err::File::open(&copy)?.sync_all()?;
    fs_err::rename(&copy, file)?;
    fs_err::File::open(folder)?.sync_all()?;
    Ok(Written { clusters, has_queue })
}

pub(crate) fn queue_file(paths: &Paths) -> PathBuf {
    paths.tasks().join(QUEUE_FILE)
}

/// Whether the file of a queue exists, and contains tasks or schedules.
pub(crate) fn file_has_tasks(path: &Path) -> Result<bool, StoreError> {
    Ok(path.exists() && has_entries(&Connection::existing(path, &QUEUE)?)?)
}

/// Writes files with the records and the queue as they were at one moment.
pub(crate) fn export(server: &Server, records: &Path, queue: Option<&Path>) -> Result<(), StoreError> {
    let source = server.connection(&RECORDS)?;
    // A read-only server could not create the tables.
    let has_queue = server.has(&QUEUE)?;
    let queue = queue.filter(|_| has_queue);
    let missing = source.earlier_version(&RECORDS)?.map_or(0, |applied| RECORDS.postgres.len() - applied);
    let same_format = earlier_records(missing);
    let queue_format = if source.earlier_version(&QUEUE)?.is_some() { &UNMIGRATED_QUEUE } else { &QUEUE };
    source.begin_snapshot()?;
    for (schema, path) in [(&same_format, records)].into_iter().chain(queue.map(|queue| (queue_format, queue))) {
        let file = Connection::open(path, schema)?;
        file.transaction(Durability::ProcessCrash, || schema.copy(&source, &file))?;
    }
    source.rollback();
    Ok(())
}

fn each_entry(is_shared: bool, paths: &Paths, documents: &Documents, keep: Keep<'_>) -> Result<(), StoreError> {
    documents.scan(&mut |found| {
        // After a move, the outputs exist both as a document and as a file.
        if !is_shared && files::is_template_output(&found.name) {
            return Ok(());
        }
        keep(KeptFile { path: found.name, content: found.content })
    })?;

    let unreadable = |error: io::Error| StoreError::Io { operation: "read the files", source: error.into() };
    for path in files::external(&paths.state).map_err(unreadable)? {
        if is_shared && files::is_template_output(&path.to_string_lossy()) {
            continue;
        }
        match fs_err::read(paths.state.join(&path)) {
            // It was removed meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            content => {
                keep(KeptFile { path: path.to_string_lossy().into_owned(), content: content.map_err(unreadable)? })?;
            }
        }
    }
    Ok(())
}
