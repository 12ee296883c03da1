//! Opens database files: with private permissions, in write-ahead mode, and migrated to the current version.
//!
//! Only `SQLite` may open such a file, here or anywhere in the program. Its locks are POSIX locks, and a process loses all
//! its locks on a file when it closes any descriptor of it (<https://sqlite.org/howtocorrupt.html>, 2.2). `SQLite` in another
//! program then assumes that it is the only user, and deletes the log with the latest commits.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use muster_stdx::Backoff;
use muster_store::StoreError;
use rusqlite::types::{ToSqlOutput, ValueRef};
use rusqlite::{Connection, ErrorCode, OpenFlags, Params, Statement, TransactionBehavior};
use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::io::Errno;

use crate::{Cause, DAMAGED, Error, Parameter, Row, Schema, ToParameter, Value};

/// How long a process waits for another's transaction. Transactions take milliseconds; only a stopped process blocks longer.
const BUSY_LONGEST: Duration = Duration::from_secs(10);

/// `SQLite`'s default, set explicitly in case the library was built with another one.
const PAGE_BYTES: u32 = 4096;

/// The log keeps up to this size on disk; the additional space of a large transaction is released.
const LOG_BYTES_KEPT: u32 = 16 << 20;

/// Size of the cache for prepared statements; there are fewer statements than this.
const STATEMENTS_KEPT: usize = 64;

/// Why a file that `SQLite` can read is rejected.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("{DAMAGED}")]
    Torn,
    #[error("the file is a database of another program; move it away, or set XDG_STATE_HOME to another folder")]
    Foreign,
    #[error(
        "its file system does not let processes share memory (journal mode {mode}); set XDG_STATE_HOME to a folder on a local disk"
    )]
    Journal { mode: String },
}

/// Opens a connection for reading and writing in write-ahead mode, with durable commits. Creates the file if necessary.
pub(crate) fn open(path: &Path, schema: &Schema) -> Result<Connection, StoreError> {
    make_private(path).map_err(|source| open_error(path, source))?;
    if is_torn(path).map_err(|source| open_error(path, source))? {
        return Err(open_error(path, Refusal::Torn));
    }
    let connection = existing(path)?;
    let mode = configure(&connection).map_err(|source| open_error(path, Cause::of(source)))?;
    if !mode.eq_ignore_ascii_case("wal") {
        return Err(open_error(path, Refusal::Journal { mode }));
    }
    migrate(connection, path, schema)
}

/// Opens an existing database without changing its settings. Waits for other processes' transactions.
pub fn existing(path: &Path) -> Result<Connection, StoreError> {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let connection = Connection::open_with_flags(path, flags).map_err(|source| open_error(path, Cause::of(source)))?;
    connection.busy_timeout(BUSY_LONGEST).map_err(|source| open_error(path, Cause::of(source)))?;
    Ok(connection)
}

/// `SQLite` gives its side files the mode of the main file, so the main file is created first, with private permissions. All
/// of this works on paths, not descriptors: see above.
fn make_private(path: &Path) -> io::Result<()> {
    if let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty()) {
        muster_stdx::create_private_dir(folder)?;
    }
    match mknodat(CWD, path, FileType::RegularFile, Mode::RUSR | Mode::WUSR, 0) {
        Ok(()) | Err(Errno::EXIST) => {}
        Err(error) => return Err(error.into()),
    }
    let found = fs_err::metadata(path)?;
    if found.is_dir() {
        return Err(Errno::ISDIR.into());
    }
    let mut permissions = found.permissions();
    if permissions.mode() & 0o077 != 0 {
        permissions.set_mode(0o600);
        fs_err::set_permissions(path, permissions)?;
    }
    Ok(())
}

/// `SQLite` treats a file shorter than a page as an empty database, and would start a new state over the remains of the
/// old one; it also fills a truncated last page with zeros. While a journal exists, the file may legitimately look like
/// this, and the journal repairs it.
fn is_torn(path: &Path) -> io::Result<bool> {
    let beside = |ending: &str| {
        let mut name = path.as_os_str().to_owned();
        name.push(ending);
        Path::new(&name).try_exists()
    };
    let length = fs_err::metadata(path)?.len();
    let page = u64::from(PAGE_BYTES);
    let short = length > 0 && length < page;
    let ragged = !length.is_multiple_of(page) && !beside("-wal")?;
    Ok((short || ragged) && !beside("-journal")?)
}

fn configure(connection: &Connection) -> rusqlite::Result<String> {
    connection.set_prepared_statement_cache_capacity(STATEMENTS_KEPT);
    connection.pragma_update(None, "page_size", PAGE_BYTES)?;
    let mode = enter_wal(connection)?;
    // Without FULL, a commit could be lost in a power failure after it was reported as successful.
    connection.pragma_update(None, "synchronous", "FULL")?;
    connection.pragma_update(None, "foreign_keys", "ON")?;
    connection.pragma_update(None, "journal_size_limit", LOG_BYTES_KEPT)?;
    Ok(mode)
}

/// Changing to write-ahead mode needs exclusive access, and `SQLite` does not wait for it: two processes that create the
/// file at the same time would otherwise fail with locking errors.
fn enter_wal(connection: &Connection) -> rusqlite::Result<String> {
    let mut backoff = Backoff::from_millis(1, 50).within(BUSY_LONGEST);
    loop {
        let mode = connection.pragma_update_and_check(None, "journal_mode", "WAL", |row| row.get::<_, String>(0));
        let busy = matches!(&mode, Err(error) if error.sqlite_error_code() == Some(ErrorCode::DatabaseBusy));
        if !busy || !backoff.wait_blocking() {
            return mode;
        }
    }
}

fn migrate(mut connection: Connection, path: &Path, schema: &Schema) -> Result<Connection, StoreError> {
    let known = u32::try_from(schema.sqlite.len()).expect("few migrations");
    let sql = |source| open_error(path, Cause::of(source));
    // The usual case only reads: a command that only reads must not wait for one that writes.
    let (version, application) = version_of(&connection).map_err(sql)?;
    if schema.is_left_as_it_is(version as usize, schema.sqlite.len()) && application == schema.application_id {
        return Ok(connection);
    }
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate).map_err(sql)?;
    let (version, application) = version_of(&transaction).map_err(sql)?;
    let tables: u32 = transaction.query_row("SELECT count(*) FROM sqlite_schema", (), |row| row.get(0)).map_err(sql)?;
    if application != schema.application_id && (application != 0 || version != 0 || tables != 0) {
        return Err(open_error(path, Refusal::Foreign));
    }
    if version > known {
        return Err(StoreError::Newer { path: path.display().to_string(), found: version, known });
    }
    apply_migrations(&transaction, schema, version as usize).map_err(sql)?;
    transaction.commit().map_err(sql)?;
    Ok(connection)
}

/// Needs a transaction.
pub(crate) fn apply_migrations(connection: &Connection, schema: &Schema, applied: usize) -> rusqlite::Result<()> {
    for migration in &schema.sqlite[applied..] {
        connection.execute_batch(migration)?;
    }
    connection.pragma_update(None, "application_id", schema.application_id)?;
    connection.pragma_update(None, "user_version", u32::try_from(schema.sqlite.len()).expect("few migrations"))
}

pub fn version_of(connection: &Connection) -> rusqlite::Result<(u32, i32)> {
    let version = connection.pragma_query_value(None, "user_version", |row| row.get(0))?;
    let application = connection.pragma_query_value(None, "application_id", |row| row.get(0))?;
    Ok((version, application))
}

pub fn open_error(path: &Path, source: impl std::error::Error + Send + Sync + 'static) -> StoreError {
    StoreError::Open { path: path.display().to_string(), source: Box::new(source) }
}

pub(crate) fn bound<'a>(parameters: &'a [&'a dyn ToParameter]) -> impl Params {
    rusqlite::params_from_iter(parameters.iter().map(|parameter| {
        ToSqlOutput::Borrowed(match parameter.to_parameter() {
            Parameter::Null => ValueRef::Null,
            Parameter::Integer(number) => ValueRef::Integer(number),
            Parameter::Text(text) => ValueRef::Text(text.as_bytes()),
            Parameter::Bytes(bytes) => ValueRef::Blob(bytes),
        })
    }))
}

pub(crate) fn rows(statement: &mut Statement<'_>, parameters: &[&dyn ToParameter]) -> Result<Vec<Row>, Error> {
    let mut rows = Vec::new();
    each_row(statement, parameters, |row| -> Result<(), Error> {
        rows.push(row);
        Ok(())
    })?;
    Ok(rows)
}

pub(crate) fn each_row<E: From<Error>>(
    statement: &mut Statement<'_>,
    parameters: &[&dyn ToParameter],
    mut each: impl FnMut(Row) -> Result<(), E>,
) -> Result<(), E> {
    let columns = statement.column_count();
    let mut rows = statement.query(bound(parameters)).map_err(Error::from)?;
    while let Some(row) = rows.next().map_err(Error::from)? {
        let values: Result<Vec<Value>, Error> = (0..columns).map(|column| value(row, column)).collect();
        each(Row(values?))?;
    }
    Ok(())
}

fn value(row: &rusqlite::Row<'_>, column: usize) -> Result<Value, Error> {
    Ok(match row.get_ref(column)? {
        ValueRef::Null => Value::Null,
        ValueRef::Integer(number) => Value::Integer(number),
        ValueRef::Text(text) => Value::Text(String::from_utf8(text.to_vec()).map_err(|_| Error::Column(column))?),
        ValueRef::Blob(bytes) => Value::Bytes(bytes.to_vec()),
        #[expect(
            clippy::cast_possible_truncation,
            reason = "only a sum of integers that has overflowed is stored like this"
        )]
        ValueRef::Real(number) => Value::Integer(number as i64),
    })
}
