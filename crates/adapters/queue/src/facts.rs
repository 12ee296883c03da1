//! Reads and writes single values of the queue, such as the last number of a task.

use muster_sql::{Connection, FromValue, ToParameter, params};

use crate::error::Fault;

pub(crate) fn set_fact(connection: &Connection, name: &str, value: impl ToParameter) -> Result<(), Fault> {
    let sql = "INSERT INTO fact (name, value) VALUES (?1, ?2)
               ON CONFLICT (name) DO UPDATE SET value = excluded.value WHERE fact.value IS DISTINCT FROM excluded.value";
    Ok(connection.execute(sql, params![name, value])?)
}

pub(crate) fn fact<T: FromValue>(connection: &Connection, name: &str) -> Result<Option<T>, Fault> {
    let row = connection.first("SELECT value FROM fact WHERE name = ?1", params![name])?;
    Ok(row.map(|row| row.get(0)).transpose()?)
}
