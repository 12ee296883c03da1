//! The conversion stops processes of version 0.3 that have the state open.

use std::sync::Arc;

use muster_sql::{Connection, Schema, params};
use muster_store::Store as _;
use muster_testkit::Postgres;
use muster_types::Timestamp;

use super::{LONG_MS, TempStore, demo, here};
use crate::{RECORDS, SqlStore};

fn schema_of_0_3() -> Schema {
    Schema { sqlite: &RECORDS.sqlite[..3], postgres: &RECORDS.postgres[..1], deferred: 0, ..RECORDS }
}

async fn assert_old_writer_is_stopped(old: Connection, new: Connection, store: SqlStore) {
    let sql = "INSERT INTO lease (cluster, generation, holder) VALUES ('demo', 7, ?1)
               ON CONFLICT (cluster) DO UPDATE SET generation = excluded.generation, holder = excluded.holder";
    old.change(sql, params!["a holder"]).unwrap();

    assert!(new.finish_migration(&RECORDS, || Ok(())).unwrap());
    assert!(!new.finish_migration(&RECORDS, || Ok(())).unwrap());
    let lease = store.acquire(&demo(), &here(), LONG_MS).await.unwrap();
    assert_eq!(lease.generation.0, 8);
    store.release(&lease).await.unwrap();

    let refusal = muster_stdx::chain(&old.change(sql, params!["a holder"]).unwrap_err());
    assert!(refusal.contains("only muster 0.4 or later"), "{refusal}");
}

#[tokio::test]
async fn version_0_3_cannot_use_a_converted_file() {
    let place = TempStore::new();
    let open_old = || Connection::open(&place.path(), &schema_of_0_3());
    let old = open_old().unwrap();
    let new = Connection::open(&place.path(), &RECORDS).unwrap();
    assert_old_writer_is_stopped(old, new, SqlStore::open(&place.path()).unwrap()).await;
    assert!(open_old().is_err());
}

#[tokio::test]
async fn version_0_3_cannot_use_a_converted_database() {
    let postgres = Postgres::start();
    let open_old = || postgres.open().connection(&schema_of_0_3());
    let old = open_old().unwrap();
    let server = postgres.open();
    let store = SqlStore::on_server(&server, Arc::new(Timestamp::now)).unwrap();
    assert_old_writer_is_stopped(old, server.connection(&RECORDS).unwrap(), store).await;
    assert!(open_old().is_err());
}
