//! Named leases by the clock of the server, each of which a thread renews. They are the locks between machines.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::client::Client;
use super::runtime;
use super::server::Server;
use crate::{Connection, Error, Lock, Row, params};

/// The lease of the active controller. A process that has taken it commits nothing after it has lost it.
pub const CONTROL: &str = "control";
const RENEWALS_PER_LEASE: u32 = 5;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseEntry {
    pub name: String,
    pub holder: String,
    /// Negative if it has expired.
    pub left_ms: i64,
}

/// Renewed until it is dropped, which releases it. An expired lease is renewed, too, unless another process has taken it.
#[derive(Debug)]
pub struct HeldLease {
    status: Arc<Status>,
    stop: SyncSender<()>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Status {
    is_lost: AtomicBool,
    renewed_at: Mutex<Instant>,
}

struct Renewal {
    server: Server,
    name: String,
    token: i64,
    duration: Duration,
    status: Arc<Status>,
}

impl Server {
    /// `None` if another process holds it. `holder` is for others to read.
    pub fn take_lease(&self, name: &str, holder: &str, duration: Duration) -> Result<Option<HeldLease>, Error> {
        let (client, token) = (Client::new(self.clone(), Lock::Leases), rand::random::<i64>());
        client.begin_checked(if name == CONTROL { &Lock::ALL[..] } else { &[Lock::Leases][..] })?;
        client.defer("DELETE FROM named_lease WHERE expires_ms < now_ms() - 86400000 AND name != 'control'", &[])?;
        let sql = "INSERT INTO named_lease (name, token, holder, expires_ms) VALUES (?1, ?2, ?3, now_ms() + ?4)
                   ON CONFLICT (name) DO UPDATE SET token = excluded.token, holder = excluded.holder, expires_ms = excluded.expires_ms
                   WHERE named_lease.expires_ms <= now_ms()";
        let is_taken = client.run(sql, params![name, token, holder, milliseconds(duration)], true)?.changed == 1;
        client.commit()?;
        if !is_taken {
            return Ok(None);
        }
        if name == CONTROL {
            self.depend_on_control(token);
        }
        let status = Arc::new(Status { is_lost: AtomicBool::new(false), renewed_at: Mutex::new(Instant::now()) });
        let renewal =
            Renewal { server: self.clone(), name: name.to_owned(), token, duration, status: Arc::clone(&status) };
        let (stop, stopped) = sync_channel(1);
        let thread = std::thread::Builder::new().name("muster-lease".to_owned()).spawn(move || renewal.run(&stopped));
        let thread = thread.map_err(|error| Error::unusable(format!("cannot start a thread: {error}"), ""))?;
        Ok(Some(HeldLease { status, stop, thread: Some(thread) }))
    }

    /// The leases whose names begin with `prefix`, including expired ones.
    pub fn leases(&self, prefix: &str) -> Result<Vec<LeaseEntry>, Error> {
        LeaseEntry::list(&self.plain_connection(), prefix)
    }

    /// Whether the lease is held, or its holder has had less than `grace` to renew it since the server was started.
    pub fn may_be_held(&self, name: &str, grace: Duration) -> Result<bool, Error> {
        let sql = "SELECT 1 FROM named_lease WHERE name = ?1
                   AND greatest(expires_ms, CAST(extract(epoch FROM pg_postmaster_start_time()) * 1000 AS bigint) + ?2) > now_ms()";
        Ok(self.plain_connection().first(sql, params![name, milliseconds(grace)])?.is_some())
    }
}

impl LeaseEntry {
    /// The connection must be one of a server.
    pub fn list(connection: &Connection, prefix: &str) -> Result<Vec<Self>, Error> {
        let sql =
            "SELECT name, holder, expires_ms - now_ms() FROM named_lease WHERE starts_with(name, ?1) ORDER BY name";
        let entry = |row: &Row| -> Result<Self, Error> {
            Ok(Self { name: row.get(0)?, holder: row.get(1)?, left_ms: row.get(2)? })
        };
        connection.query(sql, params![prefix])?.iter().map(entry).collect()
    }

    pub fn is_held(&self) -> bool {
        self.left_ms > 0
    }
}

impl HeldLease {
    /// Whether another process is known to have taken it.
    pub fn is_lost(&self) -> bool {
        self.status.is_lost.load(Ordering::Acquire)
    }

    pub fn since_renewal(&self) -> Duration {
        self.status.renewed_at.lock().elapsed()
    }
}

impl Drop for HeldLease {
    fn drop(&mut self) {
        // The thread has ended if the lease was lost.
        self.stop.try_send(()).ok();
        if let Some(thread) = self.thread.take() {
            drop(runtime::blocking(|| thread.join()));
        }
    }
}

impl Renewal {
    fn run(&self, stopped: &Receiver<()>) {
        let connection = self.server.plain_connection();
        while stopped.recv_timeout(self.duration / RENEWALS_PER_LEASE) == Err(RecvTimeoutError::Timeout) {
            let sql = "UPDATE named_lease SET expires_ms = now_ms() + ?3 WHERE name = ?1 AND token = ?2";
            let asked = Instant::now();
            match connection.change(sql, params![self.name, self.token, milliseconds(self.duration)]) {
                Ok(0) => return self.status.is_lost.store(true, Ordering::Release),
                Ok(_) => *self.status.renewed_at.lock() = asked,
                Err(error) => tracing::debug!(lease = self.name, %error, "cannot renew a lease"),
            }
        }
        // If this fails, the lease expires.
        connection
            .execute("DELETE FROM named_lease WHERE name = ?1 AND token = ?2", params![self.name, self.token])
            .ok();
    }
}

fn milliseconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).expect("leases are short")
}
