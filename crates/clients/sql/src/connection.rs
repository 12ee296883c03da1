//! A connection to either system. Its calls block.

use std::cell::Cell;
use std::path::Path;

use muster_store::{Durability, StoreError};

use crate::postgres::{Client, Server, migrations};
use crate::{Error, Lock, Row, Schema, ToParameter, sqlite};

pub struct Connection(Backend);

enum Backend {
    Sqlite { file: rusqlite::Connection, lock: Lock, durability: Cell<Durability> },
    Postgres(Client),
}

impl Connection {
    /// Opens a file, and creates or migrates it if necessary.
    pub fn open(path: &Path, schema: &Schema) -> Result<Self, StoreError> {
        Ok(Self::of_file(sqlite::open(path, schema)?, schema))
    }

    /// Opens an existing file without migrating it.
    pub fn existing(path: &Path, schema: &Schema) -> Result<Self, StoreError> {
        Ok(Self::of_file(sqlite::existing(path)?, schema))
    }

    fn of_file(file: rusqlite::Connection, schema: &Schema) -> Self {
        Self(Backend::Sqlite { file, lock: schema.lock, durability: Cell::new(Durability::PowerFailure) })
    }

    pub(crate) fn of_server(server: Server, lock: Lock) -> Self {
        Self(Backend::Postgres(Client::new(server, lock)))
    }

    /// The version of the tables, if they [wait for a migration](Schema::is_migrated_on_request).
    pub fn earlier_version(&self, schema: &Schema) -> Result<Option<usize>, Error> {
        let (applied, all) = match &self.0 {
            Backend::Sqlite { file, .. } => (sqlite::version_of(file)?.0 as usize, schema.sqlite),
            Backend::Postgres(client) => (migrations::applied(client, schema.lock)?, schema.postgres),
        };
        Ok((applied < all.len()).then_some(applied))
    }

    /// Applies the missing migrations, unless `prepare` fails, which gets the version of the tables. Nobody else writes between the
    /// two. Returns whether there were any.
    pub fn migrate(
        &self,
        schema: &Schema,
        prepare: impl FnOnce(usize) -> Result<(), StoreError>,
    ) -> Result<bool, StoreError> {
        if self.earlier_version(schema)?.is_none() {
            return Ok(false);
        }

        self.begin_exclusive()?;
        let migrate = || -> Result<bool, StoreError> {
            // Another process may have been faster.
            let Some(applied) = self.earlier_version(schema)? else { return Ok(false) };
            prepare(applied)?;
            self.apply_migrations(schema)?;
            self.commit()?;
            Ok(true)
        };
        let result = migrate();
        self.rollback();
        result
    }

    /// Needs an exclusive transaction. Returns whether any migration was missing.
    pub fn apply_migrations(&self, schema: &Schema) -> Result<bool, Error> {
        let Some(applied) = self.earlier_version(schema)? else { return Ok(false) };
        match &self.0 {
            Backend::Sqlite { file, .. } => sqlite::apply_migrations(file, schema, applied)?,
            Backend::Postgres(client) => migrations::apply(client, schema.lock, schema.postgres, applied)?,
        }
        Ok(true)
    }

    /// For what only `SQLite` has.
    pub fn file(&self) -> Option<&rusqlite::Connection> {
        match &self.0 {
            Backend::Sqlite { file, .. } => Some(file),
            Backend::Postgres(_) => None,
        }
    }

    /// Whether processes on other machines may use the database.
    pub fn is_shared(&self) -> bool {
        self.file().is_none()
    }

    /// The time of a shared database, in milliseconds since 1970.
    pub fn shared_clock_ms(&self) -> Result<Option<i64>, Error> {
        self.is_shared().then(|| self.one("SELECT now_ms()", &[])?.get(0)).transpose()
    }

    /// See [`Server::timeline`]. Empty for a file.
    pub fn timeline(&self) -> Result<String, Error> {
        match &self.0 {
            Backend::Sqlite { .. } => Ok(String::new()),
            Backend::Postgres(client) => client.timeline(),
        }
    }

    /// How often a replica has become the primary, as far as the server tells. Costs no request.
    pub fn promotions(&self) -> Result<u32, Error> {
        match &self.0 {
            Backend::Sqlite { .. } => Ok(0),
            Backend::Postgres(client) => client.promotions(),
        }
    }

    /// Differs between two transactions if they were not run by the same start of one server. Costs no request.
    pub fn server_start(&self) -> Result<String, Error> {
        match &self.0 {
            Backend::Sqlite { .. } => Ok(String::new()),
            Backend::Postgres(client) => client.server_start(),
        }
    }

    /// Within a transaction, a server may get the statement only with a later one, which then reports its error.
    pub fn execute(&self, sql: &str, parameters: &[&dyn ToParameter]) -> Result<(), Error> {
        match &self.0 {
            Backend::Sqlite { .. } => self.change(sql, parameters).map(drop),
            Backend::Postgres(client) => client.defer(sql, parameters),
        }
    }

    /// Like `execute`, for `INSERT … VALUES (…)` with no parameter after that list, or for `UPDATE … WHERE` by the primary key.
    /// `key` identifies the row. A server gets successive calls with the same text as one statement.
    pub fn write_row(&self, sql: &'static str, key: (u64, u64), parameters: &[&dyn ToParameter]) -> Result<(), Error> {
        match &self.0 {
            Backend::Sqlite { .. } => self.execute(sql, parameters),
            Backend::Postgres(client) => client.defer_row(sql, key, parameters),
        }
    }

    /// Returns the number of changed rows.
    pub fn change(&self, sql: &str, parameters: &[&dyn ToParameter]) -> Result<usize, Error> {
        match &self.0 {
            Backend::Sqlite { file, .. } => Ok(file.prepare_cached(sql)?.execute(sqlite::bound(parameters))?),
            Backend::Postgres(client) => Ok(client.run(sql, parameters, true)?.changed),
        }
    }

    pub fn query(&self, sql: &str, parameters: &[&dyn ToParameter]) -> Result<Vec<Row>, Error> {
        match &self.0 {
            Backend::Sqlite { file, .. } => sqlite::rows(&mut *file.prepare_cached(sql)?, parameters),
            Backend::Postgres(client) => Ok(client.run(sql, parameters, true)?.rows),
        }
    }

    /// For a statement that is not worth keeping, because its text varies.
    pub fn query_once(&self, sql: &str, parameters: &[&dyn ToParameter]) -> Result<Vec<Row>, Error> {
        match &self.0 {
            Backend::Sqlite { file, .. } => sqlite::rows(&mut file.prepare(sql)?, parameters),
            Backend::Postgres(client) => Ok(client.run(sql, parameters, false)?.rows),
        }
    }

    pub fn first(&self, sql: &str, parameters: &[&dyn ToParameter]) -> Result<Option<Row>, Error> {
        Ok(self.query(sql, parameters)?.into_iter().next())
    }

    pub fn one(&self, sql: &str, parameters: &[&dyn ToParameter]) -> Result<Row, Error> {
        self.first(sql, parameters)?.ok_or(Error::NoRow)
    }

    /// Reads any number of rows with little memory. Needs a transaction.
    pub fn scan<E: From<Error>>(&self, sql: &str, mut each: impl FnMut(Row) -> Result<(), E>) -> Result<(), E> {
        if let Some(file) = self.file() {
            return sqlite::each_row(&mut file.prepare(sql).map_err(Error::from)?, &[], each);
        }
        self.query_once(&format!("DECLARE scan NO SCROLL CURSOR FOR {sql}"), &[])?;
        loop {
            let rows = self.query_once("FETCH 200 FROM scan", &[])?;
            if rows.is_empty() {
                return Ok(self.execute("CLOSE scan", &[])?);
            }
            rows.into_iter().try_for_each(&mut each)?;
        }
    }

    /// Waits until no other transaction writes to the schema. A server makes every commit durable.
    pub fn begin(&self, wanted: Durability) -> Result<(), Error> {
        match &self.0 {
            Backend::Sqlite { file, lock, durability } => {
                if durability.get() != wanted {
                    // FULL flushes each commit, NORMAL only at checkpoints. It cannot change within a transaction.
                    let level = if wanted == Durability::PowerFailure { "FULL" } else { "NORMAL" };
                    file.pragma_update(None, "synchronous", level)?;
                    durability.set(wanted);
                }
                // The file of the queue has a single writer, most of whose transactions write nothing.
                self.execute(if *lock == Lock::Queue { "BEGIN" } else { "BEGIN IMMEDIATE" }, &[])
            }
            Backend::Postgres(client) => client.begin(),
        }
    }

    /// Begins a long transaction that reads all schemas of the database as they are now, and holds up no writer.
    pub fn begin_snapshot(&self) -> Result<(), Error> {
        match &self.0 {
            Backend::Sqlite { .. } => self.execute("BEGIN", &[]),
            Backend::Postgres(client) => client.begin_snapshot(),
        }
    }

    /// Begins a long transaction that excludes the writers of all schemas of the database, even if its state has been moved.
    pub fn begin_exclusive(&self) -> Result<(), Error> {
        match &self.0 {
            Backend::Sqlite { .. } => self.execute("BEGIN IMMEDIATE", &[]),
            Backend::Postgres(client) => client.begin_exclusive(),
        }
    }

    /// After [`Error::UnknownOutcome`], the transaction may have been committed.
    pub fn commit(&self) -> Result<(), Error> {
        match &self.0 {
            Backend::Sqlite { .. } => self.execute("COMMIT", &[]),
            Backend::Postgres(client) => client.commit(),
        }
    }

    /// Does nothing outside of a transaction.
    pub fn rollback(&self) {
        match &self.0 {
            // A failure shows at the next transaction.
            Backend::Sqlite { file, .. } if !file.is_autocommit() => drop(file.execute_batch("ROLLBACK")),
            Backend::Sqlite { .. } => {}
            Backend::Postgres(client) => client.rollback(),
        }
    }

    /// Commits the work if it succeeds.
    pub fn transaction<T, E: From<Error>>(
        &self,
        durability: Durability,
        work: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        self.begin(durability)?;
        let result = work().and_then(|value| self.commit().map(|()| value).map_err(E::from));
        self.rollback();
        result
    }

    /// Undoes only the writes of this work if it returns false. An error means that the whole transaction has failed.
    pub fn savepoint(&self, work: impl FnOnce() -> bool) -> Result<(), Error> {
        self.execute("SAVEPOINT job", &[])?;
        let is_done = work();
        // A full disk and similar errors roll back the whole transaction immediately. Further writes would be outside of it.
        if self.file().is_some_and(rusqlite::Connection::is_autocommit) {
            return Err(Error::Aborted);
        }
        if !is_done {
            // Not deferred: sent with a commit, it would let that succeed although an earlier statement is reported as failed.
            self.change("ROLLBACK TO job", &[])?;
        }
        self.execute("RELEASE job", &[])
    }

    /// Moves the log of a file into the file, as far as readers and the disk allow. `mode` is one of `wal_checkpoint`.
    pub fn checkpoint(&self, mode: &str) -> Result<(), Error> {
        match self.file() {
            Some(file) => Ok(file.query_row(&format!("PRAGMA wal_checkpoint({mode})"), (), |_| Ok(()))?),
            None => Ok(()),
        }
    }
}
