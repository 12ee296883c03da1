//! Stores documents on a server, or in `documents.db`. The file is separate from the records, which can be recovered from the
//! machines as long as the keys in this file exist.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_sql::{Connection, Row, Server, ToParameter, open_error, params};
use muster_store::{DocumentStore, Documents, Durability, Revision, StoreError, StoredDocument, Visit, Write};
use parking_lot::Mutex;

use crate::error::Fault;
use crate::rows::natural;
use crate::schema::{DOCUMENTS, DOCUMENTS_FILE};
use crate::shrink;
use crate::store::open_file;

/// The documents in a state folder. The file is opened by the first call, and created by the first write.
pub fn documents(state: &Path) -> Documents {
    Documents::new(Arc::new(SqlDocuments::new(state)))
}

pub struct SqlDocuments(Place);

enum Place {
    File { path: PathBuf, open: Box<Mutex<Option<OpenFile>>> },
    Server(Server),
}

struct OpenFile {
    connection: Connection,
    inode: Option<u64>,
}

impl SqlDocuments {
    pub fn new(state: &Path) -> Self {
        Self(Place::File { path: state.join(DOCUMENTS_FILE), open: Box::default() })
    }

    pub fn on_server(server: &Server) -> Self {
        Self(Place::Server(server.clone()))
    }

    fn with<T>(
        &self,
        operation: &'static str,
        work: impl FnOnce(&Connection) -> Result<T, Fault>,
    ) -> Result<T, StoreError> {
        let result = match &self.0 {
            Place::Server(server) => work(&server.connection(&DOCUMENTS)?),
            Place::File { path, open } => {
                let (mut open, inode) = (open.lock(), inode_of(path)?);
                // A controller must not keep using a file that was lost and restored.
                let file = match open.take().filter(|file| file.inode == inode) {
                    Some(file) => file,
                    None => OpenFile { connection: open_file(path, &DOCUMENTS)?, inode: inode_of(path)? },
                };
                work(&open.insert(file).connection)
            }
        };
        result.map_err(|fault| fault.during(operation))
    }

    fn select<T>(
        &self,
        sql: &str,
        parameters: &[&dyn ToParameter],
        read: fn(&Row) -> Result<T, Fault>,
    ) -> Result<Vec<T>, StoreError> {
        if let Place::File { path, .. } = &self.0
            && inode_of(path)?.is_none()
        {
            return Ok(Vec::new());
        }
        self.with("read documents", |connection| connection.query(sql, parameters)?.iter().map(read).collect())
    }
}

impl DocumentStore for SqlDocuments {
    fn get(&self, name: &str) -> Result<Option<StoredDocument>, StoreError> {
        Ok(self.select("SELECT name, revision, content FROM document WHERE name = ?1", params![name], document)?.pop())
    }

    fn list(&self, prefix: &str) -> Result<Vec<StoredDocument>, StoreError> {
        let sql = "SELECT name, revision, content FROM document WHERE name >= ?1 AND name < ?2 ORDER BY name";
        self.select(sql, params![prefix, end_of(prefix)], document)
    }

    fn names(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        let sql = "SELECT name FROM document WHERE name >= ?1 AND name < ?2 ORDER BY name";
        self.select(sql, params![prefix, end_of(prefix)], |row| Ok(row.get(0)?))
    }

    fn scan(&self, visit: Visit<'_>) -> Result<(), StoreError> {
        // It may take minutes, so it has a connection of its own.
        let connection = match &self.0 {
            Place::File { path, .. } if inode_of(path)?.is_none() => return Ok(()),
            Place::File { path, .. } => open_file(path, &DOCUMENTS)?,
            Place::Server(server) => server.connection(&DOCUMENTS)?,
        };
        let sql = "SELECT name, revision, content FROM document";
        let result = connection
            .begin_snapshot()
            .map_err(Fault::from)
            .and_then(|()| connection.scan(sql, |row| -> Result<(), Fault> { Ok(visit(document(&row)?)?) }));
        connection.rollback();
        result.map_err(|fault| fault.during("read documents"))
    }

    fn commit(&self, writes: Vec<Write>, durability: Durability) -> Result<Revision, StoreError> {
        let clears = matches!(writes.last(), Some(Write::Trim { keep: 0, .. }));
        let changes_size = writes.iter().any(|write| match write {
            Write::Put { name, .. } => muster_store::is_copied_content(name),
            Write::Remove { .. } | Write::Trim { keep: 0, .. } => true,
            Write::Expect { .. } | Write::Trim { .. } => false,
        });
        self.with("write documents", |connection| {
            let revision = connection.transaction(durability, || -> Result<i64, Fault> {
                let next = "UPDATE counter SET revision = revision + 1 RETURNING revision";
                let revision: i64 = connection.one(next, &[])?.get(0)?;
                writes.into_iter().try_for_each(|write| apply(connection, write, revision))?;
                Ok(revision)
            })?;
            if let Some(file) = connection.file().filter(|_| changes_size) {
                // The commit has succeeded, and a later one tries again.
                shrink::release_free_pages(file).ok();
            }
            if clears {
                // The log still contains the deleted keys. If this fails, it is removed when the last process closes the file.
                connection.checkpoint("TRUNCATE").ok();
            }
            natural(revision)
        })
    }
}

fn inode_of(path: &Path) -> Result<Option<u64>, StoreError> {
    match fs_err::metadata(path) {
        Ok(found) => Ok(Some(found.ino())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(open_error(path, error)),
    }
}

/// The first text after all names that start with the prefix. Names do not start with the last code point, which is no character.
fn end_of(prefix: &str) -> String {
    let mut end = prefix.to_owned();
    while let Some(last) = end.pop() {
        if let Some(next) = (last..=char::MAX).nth(1) {
            end.push(next);
            return end;
        }
    }
    char::MAX.to_string()
}

fn document(row: &Row) -> Result<StoredDocument, Fault> {
    Ok(StoredDocument { name: row.get(0)?, revision: natural(row.get(1)?)?, content: row.get(2)? })
}

fn apply(connection: &Connection, write: Write, revision: i64) -> Result<(), Fault> {
    match write {
        Write::Expect { name, revision: expected } => {
            let row = connection.first("SELECT revision FROM document WHERE name = ?1", params![name])?;
            let found = natural(row.map_or(Ok(0), |row| row.get(0))?)?;
            if found != expected {
                return Err(StoreError::Conflict { what: name, expected, found }.into());
            }
        }
        Write::Put { name, content } => {
            let sql = "INSERT INTO document (name, revision, content) VALUES (?1, ?2, ?3)
                       ON CONFLICT (name) DO UPDATE SET revision = excluded.revision, content = excluded.content";
            connection.execute(sql, params![name, revision, content])?;
        }
        Write::Remove { name } => connection.execute("DELETE FROM document WHERE name = ?1", params![name])?,
        Write::Trim { prefix, keep } => {
            let sql = "DELETE FROM document WHERE name >= ?1 AND name <=
                       (SELECT name FROM document WHERE name >= ?1 AND name < ?2 ORDER BY name DESC LIMIT 1 OFFSET ?3)";
            connection.execute(sql, params![prefix, end_of(&prefix), keep])?;
        }
    }
    Ok(())
}
