//! Backs up the whole state to one file: a consistent copy of the database, with additional tables for the documents and
//! for the task queue.

use std::io::{Read as _, Write as _};
use std::path::Path;

use fs_err::os::unix::fs::OpenOptionsExt as _;
use muster_sql::{Cause, existing, open_error};
use muster_store::{StoreError, is_copied_content};
use rusqlite::{Connection, OpenFlags, params};

/// A document, or a file that belongs to a state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptFile {
    /// Its name, or its path relative to the folder of the state, with `/` as separator.
    pub path: String,
    pub content: Vec<u8>,
}

/// Gets one file after the other.
pub type Keep<'a> = &'a mut dyn FnMut(KeptFile) -> Result<(), StoreError>;

const TABLE: &str = "CREATE TABLE kept_file (path TEXT PRIMARY KEY, content BLOB NOT NULL) STRICT";

/// The queue is stored in parts, since a value has at most a gigabyte.
const PART_BYTES: u64 = 4 << 20;

/// Copies a database that may be in use to a new file with mode 0600, and flushes it.
pub fn snapshot(from: &Path, to: &Path) -> Result<(), StoreError> {
    let database = existing(from)?;
    // `SQLite` fills an existing empty file and keeps its mode.
    let made = fs_err::OpenOptions::new().write(true).create_new(true).mode(0o600).open(to);
    let made = made.map_err(|source| open_error(to, source))?;
    database.execute("VACUUM INTO ?1", [to.to_string_lossy()]).map_err(sql(from))?;
    made.sync_all().map_err(|source| open_error(to, source))
}

/// Copies the state at `from` to a new file at `to`, with mode 0600. Other commands may use the state meanwhile. `files` is
/// called after the database was copied, and passes each file to its argument.
pub fn back_up(
    from: &Path,
    to: &Path,
    files: impl FnOnce(Keep<'_>) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    snapshot(from, to)?;
    let mut copy = existing(to)?;
    copy.pragma_update(None, "synchronous", "FULL").map_err(sql(to))?;
    let transaction = copy.transaction().map_err(sql(to))?;
    transaction.execute_batch(TABLE).map_err(sql(to))?;
    // Holders of leases in the original hold none in the copy.
    transaction.execute("UPDATE lease SET holder = NULL", ()).map_err(sql(to))?;
    files(&mut |KeptFile { path, content }| {
        let insert = "INSERT INTO kept_file (path, content) VALUES (?1, ?2)";
        transaction.execute(insert, params![path, content]).map(drop).map_err(sql(to))
    })?;
    transaction.commit().map_err(sql(to))
}

/// The files in a backup, apart from copied content; fails for a state that is not a backup.
pub fn kept_files(backup: &Path) -> Result<Vec<KeptFile>, StoreError> {
    let mut files = Vec::new();
    each_kept_file(backup, &|path| !is_copied_content(path), &mut |file| {
        files.push(file);
        Ok(())
    })?;
    Ok(files)
}

/// Reads the wanted files of a backup one by one, in the order of their paths.
pub fn each_kept_file(backup: &Path, is_wanted: &dyn Fn(&str) -> bool, keep: Keep<'_>) -> Result<(), StoreError> {
    let copy = Connection::open_with_flags(backup, OpenFlags::SQLITE_OPEN_READ_ONLY).map_err(sql(backup))?;
    let mut paths = copy.prepare("SELECT path FROM kept_file ORDER BY path").map_err(sql(backup))?;
    let mut contents = copy.prepare("SELECT content FROM kept_file WHERE path = ?1").map_err(sql(backup))?;
    for path in paths.query_map((), |row| row.get::<_, String>(0)).map_err(sql(backup))? {
        let path = path.map_err(sql(backup))?;
        if is_wanted(&path) {
            let content = contents.query_row([&path], |row| row.get(0)).map_err(sql(backup))?;
            keep(KeptFile { path, content })?;
        }
    }
    Ok(())
}

/// Adds a snapshot of the task queue to a backup.
pub fn add_queue(backup: &Path, snapshot: &Path) -> Result<(), StoreError> {
    let unreadable = |source| open_error(snapshot, source);
    let file = fs_err::File::open(snapshot).map_err(unreadable)?;
    let copy = existing(backup)?;
    let begin = "BEGIN; CREATE TABLE queue_part (number INTEGER PRIMARY KEY, content BLOB NOT NULL) STRICT";
    copy.execute_batch(begin).map_err(sql(backup))?;
    let mut part = Vec::new();
    while (&file).take(PART_BYTES).read_to_end(&mut part).map_err(unreadable)? > 0 {
        copy.execute("INSERT INTO queue_part (content) VALUES (?1)", [&part]).map_err(sql(backup))?;
        part.clear();
    }
    copy.execute_batch("COMMIT").map_err(sql(backup))
}

pub fn has_queue(backup: &Path) -> Result<bool, StoreError> {
    existing(backup)?.table_exists(None, "queue_part").map_err(sql(backup))
}

/// Writes the task queue of a backup to a new file. Returns false if the backup has none.
pub fn extract_queue(backup: &Path, to: &Path) -> Result<bool, StoreError> {
    let copy = existing(backup)?;
    if !has_queue(backup)? {
        return Ok(false);
    }
    let unwritable = |source| open_error(to, source);
    let mut file = muster_stdx::append_private(to).map_err(unwritable)?;
    let mut statement = copy.prepare("SELECT content FROM queue_part ORDER BY number").map_err(sql(backup))?;
    for part in statement.query_map((), |row| row.get::<_, Vec<u8>>(0)).map_err(sql(backup))? {
        file.write_all(&part.map_err(sql(backup))?).map_err(unwritable)?;
    }
    file.sync_all().map(|()| true).map_err(unwritable)
}

fn sql(path: &Path) -> impl Fn(rusqlite::Error) -> StoreError {
    move |source| open_error(path, Cause::of(source))
}
