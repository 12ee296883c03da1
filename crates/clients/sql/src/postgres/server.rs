//! The handle of a process to its database: creates the tables, checks the key, and decides whether the process may write.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::client::Client;
use super::connect::{connect, successor};
use super::migrations::migrate;
use super::ownership::{act_as_owner, has_state};
use super::pool::Pool;
use super::runtime;
use super::settings::Settings;
use crate::{Connection, Error, Key, Lock, Schema, params};

/// The tables that identify the state, and hold its named leases.
const BASE: Schema = Schema {
    lock: Lock::Leases,
    application_id: 0,
    sqlite: &[],
    postgres: &[include_str!("../../schema/postgres-1.sql")],
    is_migrated_on_request: false,
    tables: &[],
};
const MAY_CREATE: &str = "coalesce((SELECT has_schema_privilege(oid, 'CREATE') FROM pg_namespace WHERE nspname = 'muster'), \
                          has_database_privilege(current_database(), 'CREATE'))";
const MAY_WRITE: &str = "bool_and(has_table_privilege(oid, access)) FROM pg_class, unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE']) access
                         WHERE relnamespace = CAST('muster' AS regnamespace) AND relkind = 'r'";
/// What not every server with this protocol has.
const SERVER_FEATURES: &str = "SELECT starts_with('', ''); LISTEN muster; NOTIFY muster";
const LISTENER_PAUSE: Duration = Duration::from_secs(1);

/// Cheap to clone.
#[derive(Clone)]
pub struct Server {
    shared: Arc<Shared>,
    pool: Arc<Pool>,
}

struct Shared {
    key: Key,
    id: String,
    migrated: Mutex<BTreeSet<Lock>>,
    /// The token of the lease `CONTROL`, from the moment at which this process has taken it.
    control: Mutex<Option<i64>>,
}

/// The state folders, by their ids, between which and the database the state was moved.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Moves {
    pub from: Option<String>,
    pub to: Option<String>,
    /// Describes `to` for people.
    pub place: Option<String>,
}

impl Server {
    /// Connects, and creates an empty state with this key if the database has none.
    pub fn open(settings: Settings, key: &Key) -> Result<Self, Error> {
        let server = Self::new(Pool::open(Arc::new(settings))?, key, String::new());
        let client = Client::new(server.clone(), Lock::Leases);
        create_if_missing(&client, &server.location())?;
        migrate(&client, &BASE, &server.location())?;
        server.identified(&client)
    }

    /// Connects, and changes nothing. `None` if the database has no state, but `open` could create one.
    pub fn existing(settings: Settings, key: &Key) -> Result<Option<Self>, Error> {
        let server = Self::new(Pool::open(Arc::new(settings))?, key, String::new());
        let client = Client::new(server.clone(), Lock::Leases);
        if has_state(&client, &server.location())? {
            return server.identified(&client).map(Some);
        }
        if !holds(&client, MAY_CREATE)? {
            let message = format!("the role may not create tables in {}", server.location());
            return Err(Error::unusable(message, "make it the owner of the database, or of a schema `muster` in it"));
        }
        client.begin_exclusive()?;
        let tried = create(&client, &server.location()).and_then(|()| client.script(SERVER_FEATURES));
        client.rollback();
        tried.map(|()| None)
    }

    fn new(pool: Arc<Pool>, key: &Key, id: String) -> Self {
        let shared = Shared { key: key.clone(), id, migrated: Mutex::default(), control: Mutex::default() };
        Self { shared: Arc::new(shared), pool }
    }

    /// Reads the id of the state, and checks the key.
    fn identified(&self, client: &Client) -> Result<Self, Error> {
        match client.run("SELECT id, key_check FROM store", &[], false) {
            Ok(answer) => {
                Ok(Self::new(Arc::clone(&self.pool), self.key(), answer.rows.first().ok_or(Error::NoRow)?.get(0)?))
            }
            Err(Error::Undecryptable) => {
                let hint = "set MUSTER_STORE_KEY_FILE to a copy of the key with which it was created";
                Err(Error::unusable(format!("the state in {} is encrypted with another key", self.location()), hint))
            }
            Err(error) => Err(error),
        }
    }

    /// A handle with connections of its own, for work that must not wait for the rest of the process.
    pub fn separate(&self) -> Result<Self, Error> {
        Ok(Self { shared: Arc::clone(&self.shared), pool: Pool::open(Arc::clone(&self.pool.settings))? })
    }

    /// Creates or migrates the tables if necessary.
    pub fn connection(&self, schema: &Schema) -> Result<Connection, Error> {
        if !self.shared.migrated.lock().contains(&schema.lock) {
            let client = Client::new(self.clone(), schema.lock);
            migrate(&client, schema, &self.location())?;
            self.shared.migrated.lock().insert(schema.lock);
        }
        Ok(Connection::of_server(self.clone(), schema.lock))
    }

    /// Identifies the state, at whatever address it is.
    pub fn id(&self) -> &str {
        &self.shared.id
    }

    pub fn location(&self) -> String {
        self.pool.settings.location()
    }

    /// Changes when a dump is loaded, which gives tables new ids, and when a replica or a copy of the files is promoted.
    pub fn timeline(&self) -> Result<String, Error> {
        self.plain_connection().timeline()
    }

    /// Set if this process reads a replica, and so cannot write.
    pub fn replica_warning(&self) -> Result<Option<String>, Error> {
        let settings = &self.pool.settings;
        if settings.uses_replica.get() != Some(&true) {
            return Ok(None);
        }
        let sql =
            "SELECT coalesce(CAST(date_trunc('second', pg_last_xact_replay_timestamp()) AS text), 'before its start')";
        let last: String = self.plain_connection().one(sql, &[])?.get(0)?;
        let warning = format!("only a read-only replica of the database answers, whose last change is from {last}");
        Ok(Some([&[warning][..], settings.first_refusals.get().map_or(&[][..], Vec::as_slice)].concat().join("; ")))
    }

    /// Whether this process has become the active controller.
    pub fn has_control(&self) -> bool {
        self.shared.control.lock().is_some()
    }

    /// Leaves a primary that still runs although another host was promoted.
    pub fn follow_promotion(&self) -> Result<(), Error> {
        let settings = Arc::clone(&self.pool.settings);
        if settings.hosts.len() > 1 {
            let (timeline, _) = Client::new(self.clone(), Lock::Leases).origin()?;
            runtime::wait(async move {
                let found = successor(&settings, &settings.hosts, timeline).await;
                settings.newest.note(found.and_then(|link| link.timeline));
            });
        }
        Ok(())
    }

    /// Whether the tables exist. `connection` would create them.
    pub fn has(&self, schema: &Schema) -> Result<bool, Error> {
        Ok(self
            .plain_connection()
            .first("SELECT 1 FROM migration WHERE part = ?1", params![schema.lock as i64])?
            .is_some())
    }

    /// Tries what changes need, in a transaction that is rolled back.
    pub fn rehearse(&self) -> Result<(), Error> {
        let client = Client::new(self.clone(), Lock::Leases);
        client.begin()?;
        let tried = client.script(&format!("UPDATE store SET id = id WHERE now_ms() < 0; {SERVER_FEATURES}"));
        client.rollback();
        tried?;
        if !holds(&client, MAY_WRITE)? {
            return Err(Error::unusable(
                format!("the role may not write all tables in {}", self.location()),
                "make it their owner",
            ));
        }
        Ok(())
    }

    /// Fails if the state has been moved away.
    pub fn require_present(&self) -> Result<(), Error> {
        self.check_access(&Client::new(self.clone(), Lock::Leases))
    }

    /// Changes after each transaction that has called `announce`, and whenever one may have been missed.
    pub fn changes(&self) -> watch::Receiver<()> {
        let (settings, (sender, receiver)) = (Arc::clone(&self.pool.settings), watch::channel(()));
        runtime::spawn(async move {
            while !sender.is_closed() {
                let link = connect(&settings, Some(sender.clone())).await;
                if let Ok(link) = link
                    && link.client.batch_execute("LISTEN muster").await.is_ok()
                {
                    sender.send_replace(());
                    while !link.client.is_closed() && !settings.newest.is_after(link.timeline) && !sender.is_closed() {
                        tokio::time::sleep(LISTENER_PAUSE).await;
                    }
                }
                tokio::time::sleep(LISTENER_PAUSE).await;
            }
        });
        receiver
    }

    /// Makes the commit of the current transaction change the receivers of `changes`.
    pub fn announce(connection: &Connection) -> Result<(), Error> {
        connection.execute("NOTIFY muster", &[])
    }

    pub(super) fn plain_connection(&self) -> Connection {
        Connection::of_server(self.clone(), Lock::Leases)
    }

    pub(super) fn key(&self) -> &Key {
        &self.shared.key
    }

    pub(super) fn pool(&self) -> &Arc<Pool> {
        &self.pool
    }

    pub(super) fn depend_on_control(&self, token: i64) {
        *self.shared.control.lock() = Some(token);
    }

    pub(super) fn check_access(&self, client: &Client) -> Result<(), Error> {
        let sql = "SELECT id, moved_place, (SELECT token FROM named_lease WHERE name = 'control') FROM store";
        let row = client.run(sql, &[], true)?.rows.pop().ok_or(Error::NoRow)?;
        if row.text(0)? != self.id() {
            let message = format!("{} holds another state than when this process started", self.location());
            return Err(Error::unusable(message, "check the database, and start the process again"));
        }
        if let Some(place) = row.get::<Option<String>>(1)? {
            let message = format!("the state was moved from {} to {place}", self.location());
            return Err(Error::unusable(
                message,
                "use it there; if the move was interrupted, repeat `muster state move sqlite`",
            ));
        }
        let (own, newest) = (*self.shared.control.lock(), row.get::<Option<i64>>(2)?);
        if own.is_some() && own != newest { Err(Error::Deposed) } else { Ok(()) }
    }
}

impl Moves {
    /// The connection must be one of a server.
    pub fn read(connection: &Connection) -> Result<Self, Error> {
        let row = connection.one("SELECT moved_from, moved_to, moved_place FROM store", &[])?;
        Ok(Self { from: row.get(0)?, to: row.get(1)?, place: row.get(2)? })
    }

    pub fn write(&self, connection: &Connection) -> Result<(), Error> {
        let sql = "UPDATE store SET moved_from = ?1, moved_to = ?2, moved_place = ?3";
        connection.execute(sql, params![self.from, self.to, self.place])
    }
}

fn holds(client: &Client, condition: &str) -> Result<bool, Error> {
    client.run(&format!("SELECT {condition}"), &[], false)?.rows.first().ok_or(Error::NoRow)?.get(0)
}

/// Tables of others in the schema make it fail, and are left as they are.
fn create_if_missing(client: &Client, location: &str) -> Result<(), Error> {
    if has_state(client, location)? {
        return Ok(());
    }
    client.begin_exclusive()?;
    create(client, location)?;
    client.commit()
}

/// Needs an exclusive transaction.
fn create(client: &Client, location: &str) -> Result<(), Error> {
    if !has_state(client, location)? {
        act_as_owner(client)?;
        // An administrator may have created it for a role that cannot.
        if !holds(client, "EXISTS (SELECT 1 FROM pg_namespace WHERE nspname = 'muster')")? {
            client.script("CREATE SCHEMA muster")?;
        }
        client.script(BASE.postgres[0])?;
        let id = format!("{:032x}", rand::random::<u128>());
        client.defer("INSERT INTO store (id, key_check) VALUES (?1, ?2)", params![id, "muster"])?;
        client.defer("INSERT INTO migration (part, applied) VALUES (0, 1)", &[])?;
    }
    Ok(())
}
