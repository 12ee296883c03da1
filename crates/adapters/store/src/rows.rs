//! Reads and writes the rows of clusters, nodes, intents and events, in the current transaction.

use muster_api::Event;
use muster_sql::{Connection, Row, ToParameter, params};
use muster_store::{ClusterRecord, Intent, IntentId, NodeRecord, Revision, StoreError};
use muster_types::{ClusterName, NodeName};
use serde::de::DeserializeOwned;

use crate::error::Fault;

/// Events kept for each cluster; the oldest are deleted.
pub(crate) const EVENTS_KEPT: u64 = 100_000;

pub(crate) fn clusters(connection: &Connection) -> Result<Vec<ClusterRecord>, Fault> {
    let rows = numbered(connection, "SELECT record, revision FROM cluster ORDER BY name", &[])?;
    Ok(rows.into_iter().map(|(record, revision)| ClusterRecord { revision, ..record }).collect())
}

pub(crate) fn cluster(connection: &Connection, name: &ClusterName) -> Result<Option<ClusterRecord>, Fault> {
    let rows = numbered(connection, "SELECT record, revision FROM cluster WHERE name = ?1", params![name.as_str()])?;
    Ok(rows.into_iter().map(|(record, revision)| ClusterRecord { revision, ..record }).next())
}

pub(crate) fn put_cluster(connection: &Connection, record: &ClusterRecord) -> Result<Revision, Fault> {
    let name = record.name.as_str();
    let found = revision(connection, "SELECT revision FROM cluster WHERE name = ?1", params![name])?;
    let next = compare(found, record.revision, || format!("cluster {name}"))?;
    let sql = "INSERT INTO cluster (name, revision, record) VALUES (?1, ?2, ?3)
         ON CONFLICT (name) DO UPDATE SET revision = excluded.revision, record = excluded.record";
    connection.execute(sql, params![name, integer(next)?, serde_json::to_string(record)?])?;
    Ok(next)
}

pub(crate) fn remove_cluster(connection: &Connection, name: &ClusterName) -> Result<(), Fault> {
    for statement in [
        "DELETE FROM intent WHERE cluster = ?1",
        "DELETE FROM node WHERE cluster = ?1",
        "DELETE FROM cluster WHERE name = ?1",
    ] {
        connection.execute(statement, params![name.as_str()])?;
    }
    Ok(())
}

pub(crate) fn nodes(connection: &Connection, cluster: &ClusterName) -> Result<Vec<NodeRecord>, Fault> {
    let query = "SELECT record, revision FROM node WHERE cluster = ?1 ORDER BY name";
    let rows = numbered(connection, query, params![cluster.as_str()])?;
    Ok(rows.into_iter().map(|(record, revision)| NodeRecord { revision, ..record }).collect())
}

pub(crate) fn put_node(connection: &Connection, record: &NodeRecord) -> Result<Revision, Fault> {
    let (cluster, name) = (record.cluster.as_str(), record.name.as_str());
    let found =
        revision(connection, "SELECT revision FROM node WHERE cluster = ?1 AND name = ?2", params![cluster, name])?;
    let next = compare(found, record.revision, || format!("node {} of cluster {}", record.name, record.cluster))?;
    let sql = "INSERT INTO node (cluster, name, revision, record) VALUES (?1, ?2, ?3, ?4)
         ON CONFLICT (cluster, name) DO UPDATE SET revision = excluded.revision, record = excluded.record";
    connection.execute(sql, params![cluster, name, integer(next)?, serde_json::to_string(record)?])?;
    Ok(next)
}

pub(crate) fn remove_node(connection: &Connection, cluster: &ClusterName, node: &NodeName) -> Result<(), Fault> {
    let sql = "DELETE FROM node WHERE cluster = ?1 AND name = ?2";
    Ok(connection.execute(sql, params![cluster.as_str(), node.as_str()])?)
}

/// Recording the same intent again changes nothing; a different one with the same id is a conflict.
pub(crate) fn begin(connection: &Connection, intent: &Intent) -> Result<(), Fault> {
    if let Some(open) = open_intent(connection, &intent.cluster, &intent.id)? {
        let same = Intent { begun_at: open.begun_at, ..intent.clone() } == open;
        return if same { Ok(()) } else { Err(intent_conflict(&intent.cluster, &intent.id, 0, 1)) };
    }
    let sql = "INSERT INTO intent (number, cluster, id, record)
               VALUES ((SELECT coalesce(max(number), 0) + 1 FROM intent), ?1, ?2, ?3)";
    connection.execute(sql, params![intent.cluster.as_str(), intent.id.as_str(), serde_json::to_string(intent)?])?;
    Ok(())
}

/// Closes the intent and writes the node's new state.
pub(crate) fn finish(
    connection: &Connection,
    cluster: &ClusterName,
    id: &IntentId,
    node: Option<&NodeRecord>,
) -> Result<Revision, Fault> {
    let Some(intent) = open_intent(connection, cluster, id)? else {
        return Err(intent_conflict(cluster, id, 1, 0));
    };
    connection.execute("DELETE FROM intent WHERE cluster = ?1 AND id = ?2", params![cluster.as_str(), id.as_str()])?;
    match node {
        Some(record) => put_node(connection, record),
        None => remove_node(connection, cluster, &intent.node).map(|()| 0),
    }
}

pub(crate) fn open_intents(connection: &Connection, cluster: &ClusterName) -> Result<Vec<Intent>, Fault> {
    texts(connection, "SELECT record FROM intent WHERE cluster = ?1 ORDER BY number", params![cluster.as_str()])
}

const EVENT_BLOCK: i64 = 1 << 32;

pub(crate) fn append_events(connection: &Connection, cluster: &ClusterName, events: &[Event]) -> Result<(), Fault> {
    let sql = "SELECT coalesce(max(number), 0) FROM event WHERE cluster = ?1";
    let mut newest: i64 = connection.one(sql, params![cluster.as_str()])?.get(0)?;
    // Lost commits may have used the next numbers, so each promotion begins a new block.
    newest = newest.max(i64::from(connection.promotions()?).saturating_mul(EVENT_BLOCK));
    for event in events {
        newest += 1;
        let sql = "INSERT INTO event (cluster, number, event) VALUES (?1, ?2, ?3)";
        connection.execute(sql, params![cluster.as_str(), newest, serde_json::to_string(event)?])?;
    }
    if newest % EVENT_BLOCK < integer(EVENTS_KEPT)? {
        return Ok(());
    }
    let sql = "DELETE FROM event WHERE cluster = ?1 AND number <= ?2";
    Ok(connection.execute(sql, params![cluster.as_str(), newest - integer(EVENTS_KEPT)?])?)
}

pub(crate) fn events_after(
    connection: &Connection,
    cluster: &ClusterName,
    number: u64,
    limit: usize,
) -> Result<Vec<(Event, u64)>, Fault> {
    let limit = i64::try_from(limit).unwrap_or(i64::MAX);
    let query = "SELECT event, number FROM (SELECT event, number FROM event WHERE cluster = ?1 AND number > ?2
                 ORDER BY number DESC LIMIT ?3) AS newest ORDER BY number";
    numbered(connection, query, params![cluster.as_str(), integer(number)?, limit])
}

fn open_intent(connection: &Connection, cluster: &ClusterName, id: &IntentId) -> Result<Option<Intent>, Fault> {
    let query = "SELECT record FROM intent WHERE cluster = ?1 AND id = ?2";
    Ok(texts(connection, query, params![cluster.as_str(), id.as_str()])?.pop())
}

fn intent_conflict(cluster: &ClusterName, id: &IntentId, expected: Revision, found: Revision) -> Fault {
    StoreError::Conflict { what: format!("intent {id} of cluster {cluster}"), expected, found }.into()
}

/// Returns the next revision if the record was not written since the caller read it.
fn compare(found: Revision, expected: Revision, what: impl FnOnce() -> String) -> Result<Revision, Fault> {
    if found == expected { Ok(found + 1) } else { Err(StoreError::Conflict { what: what(), expected, found }.into()) }
}

fn revision(connection: &Connection, query: &str, key: &[&dyn ToParameter]) -> Result<Revision, Fault> {
    natural(connection.first(query, key)?.map_or(Ok(0), |row| row.get(0))?)
}

fn texts<T: DeserializeOwned>(connection: &Connection, query: &str, key: &[&dyn ToParameter]) -> Result<Vec<T>, Fault> {
    connection.query(query, key)?.into_iter().map(|row| parse(&row)).collect()
}

/// Records with the number in the adjacent column. The revision inside a record is the one that its writer had read.
fn numbered<T: DeserializeOwned>(
    connection: &Connection,
    query: &str,
    key: &[&dyn ToParameter],
) -> Result<Vec<(T, u64)>, Fault> {
    let read = |row: Row| -> Result<(T, u64), Fault> { Ok((parse(&row)?, natural(row.get(1)?)?)) };
    connection.query(query, key)?.into_iter().map(read).collect()
}

pub(crate) fn parse<T: DeserializeOwned>(row: &Row) -> Result<T, Fault> {
    Ok(serde_json::from_str(row.text(0)?)?)
}

/// The databases have only signed integers.
pub(crate) fn integer(number: u64) -> Result<i64, Fault> {
    i64::try_from(number).map_err(|_| Fault::Number(number.into()))
}

pub(crate) fn natural(number: i64) -> Result<u64, Fault> {
    u64::try_from(number).map_err(|_| Fault::Number(number.into()))
}
