//! Reads and writes what the conversion of a state needs: tables of earlier releases, and the marks of unconverted clusters.

use muster_sql::{Connection, Schema, params};
use muster_store::{ClusterRecord, Durability, Lease, LeaseHolder, NodeRecord, StoreError};
use muster_types::{ClusterName, Timestamp};

use crate::error::Fault;
use crate::lease::is_free;
use crate::rows;
use crate::schema::RECORDS;

/// The mark for the documents that belong to no cluster.
pub const WHOLE_STATE: &str = "";

/// The records of one cluster.
#[derive(Clone)]
pub struct StoredCluster {
    pub record: ClusterRecord,
    pub nodes: Vec<NodeRecord>,
}

/// The tables of a file with records that lacks the last `missing` migrations.
pub fn earlier_records(missing: usize) -> Schema {
    if missing == 0 {
        return RECORDS;
    }
    // The table of the marks is the last one.
    let tables = &RECORDS.tables[..RECORDS.tables.len() - 1];
    Schema { sqlite: &RECORDS.sqlite[..RECORDS.sqlite.len() - missing], tables, ..RECORDS }
}

/// The leases that are held in a file of version 1 or 2, as seen by the process `me`. `None` for any other state.
pub fn leases_before_documents(records: &Connection, me: &LeaseHolder) -> Result<Option<Vec<Lease>>, StoreError> {
    if records.is_shared() || !matches!(records.earlier_version(&RECORDS)?, Some(1 | 2)) {
        return Ok(None);
    }
    let rows = records.query("SELECT held FROM lease WHERE held IS NOT NULL", &[])?;
    let leases: Result<Vec<Lease>, Fault> = rows.iter().map(rows::parse).collect();
    let mut leases = leases.map_err(|fault| fault.during("read the leases"))?;
    leases.retain(|lease| !is_free(lease, me, Timestamp::now()));
    Ok(Some(leases))
}

/// The names of the clusters that have yet to be converted, and `WHOLE_STATE`.
pub fn marked(records: &Connection) -> Result<Vec<String>, StoreError> {
    let rows = records.query("SELECT name FROM unconverted ORDER BY name", &[])?;
    Ok(rows.iter().map(|row| row.get(0)).collect::<Result<_, _>>()?)
}

pub fn mark(records: &Connection, name: &str) -> Result<(), StoreError> {
    Ok(records.execute("INSERT INTO unconverted (name) VALUES (?1) ON CONFLICT (name) DO NOTHING", params![name])?)
}

pub fn unmark(records: &Connection, name: &str) -> Result<(), StoreError> {
    Ok(records.execute("DELETE FROM unconverted WHERE name = ?1", params![name])?)
}

pub fn read_cluster(records: &Connection, name: &ClusterName) -> Result<Option<StoredCluster>, StoreError> {
    let read = || -> Result<_, Fault> {
        let Some(record) = rows::cluster(records, name)? else { return Ok(None) };
        Ok(Some(StoredCluster { record, nodes: rows::nodes(records, name)? }))
    };
    read().map_err(|fault| fault.during("read a cluster"))
}

/// Writes the records that differ from the former ones, and removes the mark, in one transaction. Takes no lease, so it fails if
/// another process has written one of these records meanwhile.
pub fn write_converted(
    records: &Connection,
    former: &StoredCluster,
    converted: &StoredCluster,
) -> Result<(), StoreError> {
    let write = || -> Result<(), Fault> {
        if converted.record != former.record {
            rows::put_cluster(records, &converted.record)?;
        }
        for node in converted.nodes.iter().filter(|node| !former.nodes.contains(node)) {
            rows::put_node(records, node)?;
        }
        Ok(unmark(records, former.record.name.as_str())?)
    };
    records.transaction(Durability::PowerFailure, write).map_err(|fault| fault.during("write a converted cluster"))
}
