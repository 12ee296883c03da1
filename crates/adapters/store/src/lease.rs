//! The lease of a cluster: ensures a single writer, with a fencing number that only grows.

use std::path::Path;

use muster_sql::{Connection, Server, params};
use muster_store::{Durability, Lease, LeaseHolder, StoreError};
use muster_types::{ClusterName, Generation, SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::error::Fault;
use crate::rows::{integer, natural, parse};
use crate::schema::RECORDS;

/// Leases are renewed while their holder is running, so a long one only means a long wait after a crash.
const TTL_MS_MAX: u64 = 24 * 60 * 60 * 1000;

struct Row {
    generation: Generation,
    /// `None` for a released lease; the row keeps its number.
    held: Option<Held>,
}

#[derive(Serialize, Deserialize)]
struct Held {
    /// Its times are by the clock of its holder.
    #[serde(flatten)]
    lease: Lease,
    /// Only in a shared database, whose users may have different clocks and equal host names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    shared: Option<SharedTerms>,
}

#[derive(Serialize, Deserialize)]
struct SharedTerms {
    /// By the clock of the database.
    expires_ms: i64,
    /// The processes among which the holder's id is valid, if that is known.
    namespace: Option<String>,
}

/// Called first in every write: a writer that lost its lease must not modify what its successor works on.
pub(crate) fn check(connection: &Connection, cluster: &ClusterName, under: Generation) -> Result<(), Fault> {
    held(connection, cluster, under).map(|_| ())
}

pub(crate) fn acquire(
    connection: &Connection,
    cluster: &ClusterName,
    holder: LeaseHolder,
    ttl_ms: u64,
    now: Timestamp,
) -> Result<Lease, Fault> {
    let (row, shared_ms) = (find(connection, cluster)?, connection.shared_clock_ms()?);
    let last = row.as_ref().map_or(0, |row| row.generation.0);
    if let Some(held) = row.and_then(|row| row.held)
        && !held.is_free(&holder, now, shared_ms)
    {
        return Err(StoreError::Leased { lease: Box::new(held.lease) }.into());
    }
    let terms = |now_ms: i64| SharedTerms { expires_ms: now_ms + limited(ttl_ms), namespace: namespace() };
    let lease = Lease {
        cluster: cluster.clone(),
        generation: Generation(last + 1),
        holder,
        acquired_at: now,
        expires_at: end(now, ttl_ms),
    };
    write(connection, Held { lease, shared: shared_ms.map(terms) })
}

pub(crate) fn generation(connection: &Connection, cluster: &ClusterName) -> Result<Generation, Fault> {
    Ok(find(connection, cluster)?.map(|row| row.generation).unwrap_or_default())
}

pub(crate) fn renew(connection: &Connection, lease: &Lease, ttl_ms: u64, now: Timestamp) -> Result<Lease, Fault> {
    let mut found = held(connection, &lease.cluster, lease.generation)?;
    // A delayed response to an early renewal must not shorten the lease after a later one.
    found.lease.expires_at = found.lease.expires_at.max(end(now, ttl_ms));
    if let (Some(terms), Some(now_ms)) = (&mut found.shared, connection.shared_clock_ms()?) {
        terms.expires_ms = terms.expires_ms.max(now_ms + limited(ttl_ms));
    }
    write(connection, found)
}

pub(crate) fn raise(connection: &Connection, lease: &Lease, newest: Generation) -> Result<Lease, Fault> {
    let mut found = held(connection, &lease.cluster, lease.generation)?;
    found.lease.generation = found.lease.generation.max(Generation(newest.0.saturating_add(1)));
    write(connection, found)
}

/// Releasing twice is allowed; releasing a lease that another process holds now is not.
pub(crate) fn release(connection: &Connection, lease: &Lease) -> Result<(), Fault> {
    let row = find(connection, &lease.cluster)?;
    if row.is_none_or(|row| row.generation != lease.generation) {
        return Err(fenced(&lease.cluster, lease.generation));
    }
    Ok(connection.execute("UPDATE lease SET holder = NULL WHERE cluster = ?1", params![lease.cluster.as_str()])?)
}

/// The leases that the process `me` could not take.
pub fn held_leases(connection: &Connection, me: &LeaseHolder) -> Result<Vec<Lease>, StoreError> {
    let shared_ms = connection.shared_clock_ms()?;
    let all = unreleased(connection).map_err(|fault| fault.during("read the leases"))?;
    Ok(all.into_iter().filter(|held| !held.is_free(me, Timestamp::now(), shared_ms)).map(|held| held.lease).collect())
}

/// Ends the lease of a cluster, and skips the generations that lost commits may have used.
pub fn skip_generations(server: &Server, cluster: &ClusterName, count: u32) -> Result<(), StoreError> {
    let (connection, sql) = (
        server.connection(&RECORDS)?,
        "UPDATE lease SET generation = generation + ?2, holder = NULL WHERE cluster = ?1",
    );
    Ok(connection
        .transaction(Durability::PowerFailure, || connection.execute(sql, params![cluster.as_str(), count]))?)
}

/// For a process that is about to end, which other machines cannot see.
pub fn release_own_leases(server: &Server, me: &LeaseHolder) -> Result<(), StoreError> {
    release_own(&server.connection(&RECORDS)?, me)
}

/// The same for a state in a file, which other containers may share. Creates no file.
pub fn release_own_leases_in_file(path: &Path, me: &LeaseHolder) -> Result<(), StoreError> {
    release_own(&Connection::existing(path, &RECORDS)?, me)
}

fn release_own(connection: &Connection, me: &LeaseHolder) -> Result<(), StoreError> {
    let release_all = || -> Result<(), Fault> {
        for held in unreleased(connection)?.iter().filter(|held| held.belongs_to(me)) {
            connection.transaction(Durability::ProcessCrash, || release(connection, &held.lease))?;
        }
        Ok(())
    };
    release_all().map_err(|fault| fault.during("release a lease"))
}

impl Held {
    fn belongs_to(&self, me: &LeaseHolder) -> bool {
        let holder = &self.lease.holder;
        let is_here = match self.shared {
            Some(_) => self.is_visible(),
            None => holder.host == me.host && holder.boot_id == me.boot_id,
        };
        is_here && holder.pid == me.pid && holder.start_ticks == me.start_ticks
    }

    fn is_free(&self, wanted_by: &LeaseHolder, now: Timestamp, shared_ms: Option<i64>) -> bool {
        let Some((terms, now_ms)) = self.shared.as_ref().zip(shared_ms) else {
            return is_free(&self.lease, wanted_by, now);
        };
        let LeaseHolder { pid, start_ticks, .. } = self.lease.holder;
        now_ms >= terms.expires_ms || (self.is_visible() && !muster_sys::process::is_alive(pid, start_ticks))
    }

    /// Whether this process can look up the holder of a lease in a shared database.
    fn is_visible(&self) -> bool {
        self.shared.as_ref().is_some_and(|terms| terms.namespace.is_some() && terms.namespace == namespace())
            && muster_sys::process::boot_id().is_ok_and(|boot_id| boot_id == self.lease.holder.boot_id)
    }
}

fn namespace() -> Option<String> {
    muster_sys::process::pid_namespace().ok()
}

/// A lease is free if it has expired, if its holder was a process of this boot of this host and has ended, or if this
/// host was rebooted since.
pub(crate) fn is_free(lease: &Lease, wanted_by: &LeaseHolder, now: Timestamp) -> bool {
    if now >= lease.expires_at {
        return true;
    }
    let holder = &lease.holder;
    if holder.host != wanted_by.host {
        return false;
    }
    if holder.boot_id != wanted_by.boot_id {
        return true;
    }
    // Process ids can only be looked up in the current boot.
    let here = muster_sys::process::boot_id().is_ok_and(|boot_id| boot_id == holder.boot_id);
    here && !muster_sys::process::is_alive(holder.pid, holder.start_ticks)
}

fn held(connection: &Connection, cluster: &ClusterName, under: Generation) -> Result<Held, Fault> {
    let row = find(connection, cluster)?.filter(|row| row.generation == under);
    row.and_then(|row| row.held).ok_or_else(|| fenced(cluster, under))
}

fn find(connection: &Connection, cluster: &ClusterName) -> Result<Option<Row>, Fault> {
    let sql = "SELECT generation, holder FROM lease WHERE cluster = ?1";
    let Some(row) = connection.first(sql, params![cluster.as_str()])? else { return Ok(None) };
    let held = row.get::<Option<String>>(1)?.map(|text| serde_json::from_str(&text)).transpose()?;
    Ok(Some(Row { generation: Generation(natural(row.get(0)?)?), held }))
}

fn unreleased(connection: &Connection) -> Result<Vec<Held>, Fault> {
    connection.query("SELECT holder FROM lease WHERE holder IS NOT NULL", &[])?.iter().map(parse).collect()
}

fn write(connection: &Connection, held: Held) -> Result<Lease, Fault> {
    let sql = "INSERT INTO lease (cluster, generation, holder, format) VALUES (?1, ?2, ?3, 5)
               ON CONFLICT (cluster) DO UPDATE
               SET generation = excluded.generation, holder = excluded.holder, format = excluded.format";
    let (text, lease) = (serde_json::to_string(&held)?, held.lease);
    connection.execute(sql, params![lease.cluster.as_str(), integer(lease.generation.0)?, text])?;
    Ok(lease)
}

fn limited(ttl_ms: u64) -> i64 {
    i64::try_from(ttl_ms.min(TTL_MS_MAX)).expect("a day in milliseconds")
}

fn end(now: Timestamp, ttl_ms: u64) -> Timestamp {
    now.checked_add(SignedDuration::from_millis(limited(ttl_ms))).unwrap_or(Timestamp::MAX)
}

fn fenced(cluster: &ClusterName, held: Generation) -> Fault {
    StoreError::Fenced { cluster: cluster.clone(), held }.into()
}
