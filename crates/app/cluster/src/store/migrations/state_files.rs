//! Converts the files in which versions 0.1 and 0.2 kept keys and records of hosts into documents.

use std::io;
use std::path::{Path, PathBuf};

use muster_app::paths::Paths;
use muster_queue_sql::QUEUE_FILE;
use muster_stdx::{create_private_dir, write_atomic};
use muster_store::{Documents, StoreError, Write};
use sha2::{Digest as _, Sha256};

use crate::store::backup_file::queue_file;
use crate::store::files::{find, is_external};

/// The folder in the state folder that keeps the old state.
pub(crate) const COPY: &str = "before-format-3";
/// Begins the name of a document that has a whole file of the audit log.
pub(crate) const FILE_PREFIX: &str = "0-";
/// The version of `muster.db`.
pub(super) const FIRST_FORMAT_WITH_DOCUMENTS: usize = 3;

/// What was stored in files before version 3 of the state. New kinds of documents need no entry.
const OLD: [&str; 15] = [
    "audit.old.jsonl",
    "audit.jsonl",
    "audit-tasks.old.jsonl",
    "audit-tasks.jsonl",
    "controller/pki",
    "controller/operators.json",
    "occopus/definitions.yaml",
    "occopus/infrastructures",
    "dataavenue/aliases",
    "clusters/*/made-from",
    "clusters/*/ssh",
    "clusters/*/docker",
    "clusters/*/ec2",
    "clusters/*/openstack",
    "clusters/*/pki",
];

/// A copy of a document, for clients that read it there.
const EXPORTED: &str = "controller/pki/ca.crt";

/// Whether the state folder is of that time. `records`: the version of `muster.db`, if that is an earlier one.
pub(super) fn is_used(paths: &Paths, records: Option<usize>) -> Result<bool, StoreError> {
    let has_old_records = records.is_some_and(|version| version < FIRST_FORMAT_WITH_DOCUMENTS);
    Ok(has_old_records || !list(&paths.state).map_err(failed)?.is_empty())
}

/// The files that have yet to become documents.
pub(crate) fn list(state: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = find(state, &OLD)?;
    // Hidden files in the folders of providers are temporary, or caches.
    let is_hidden = |path: &Path| path.iter().take(4).any(|part| part.as_encoded_bytes().starts_with(b"."));
    found.retain(|path| !is_external(path) && !is_hidden(path));
    if found == [Path::new(EXPORTED)] {
        found.clear();
    }
    Ok(found)
}

/// The name of the document for such a file, or for an entry of a backup. `None` for locks and caches.
pub(crate) fn document_name(path: &str, content: &[u8]) -> Option<String> {
    let log = |kind: &str| Some(format!("audit/{kind}/{FILE_PREFIX}{}", hex::encode(&Sha256::digest(content)[..8])));
    match path.split('/').collect::<Vec<_>>()[..] {
        ["audit.jsonl" | "audit.old.jsonl"] => log("orders"),
        ["audit-tasks.jsonl" | "audit-tasks.old.jsonl"] => log("tasks"),
        ["controller", "pki", "lock"] | ["clusters", _, "pki", "lock" | "tickets" | "promotion"] => None,
        _ => Some(path.to_owned()),
    }
}

pub(super) fn copy_databases(paths: &Paths) -> io::Result<()> {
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
pub(super) fn import(state: &Path, old: &[PathBuf], documents: &Documents) -> io::Result<()> {
    if old.is_empty() {
        return Ok(());
    }
    let mut writes = Vec::new();
    let has_controller_key = state.join(EXPORTED).with_extension("key").exists();
    for path in old.iter().filter(|path| has_controller_key || *path != Path::new(EXPORTED)) {
        let content = fs_err::read(state.join(path))?;
        if let Some(name) = document_name(&path.to_string_lossy(), &content)
            && !documents.contains(&name)?
        {
            writes.push(Write::put(name, content));
        }
    }
    Ok(documents.commit(writes).map(drop)?)
}

/// Moves the files to the copy.
pub(super) fn retire(state: &Path, old: &[PathBuf]) -> io::Result<()> {
    // The exported certificate goes first: alone, it would not start the conversion again.
    let (exported, others): (Vec<_>, Vec<_>) = old.iter().partition(|path| *path == Path::new(EXPORTED));
    exported.into_iter().chain(others).try_for_each(|path| move_to_copy(state, path))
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
    if path == Path::new(EXPORTED) {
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

pub(super) fn failed(source: io::Error) -> StoreError {
    StoreError::Io { operation: "convert the files of an earlier release", source: source.into() }
}
