//! The conversion stops processes of earlier releases that have the state open.

use std::sync::Arc;

use muster_sql::{Connection, Schema, params};
use muster_store::Store as _;
use muster_testkit::Postgres;
use muster_types::Timestamp;

use super::{LONG_MS, TempStore, demo, here};
use crate::migrations::{earlier_records, marked};
use crate::{RECORDS, SqlStore};

/// The tables of a release, and the statement with which it takes a lease.
struct Release {
    schema: Schema,
    acquire: &'static str,
}

fn releases() -> [Release; 2] {
    let schema = |missing: usize| Schema {
        postgres: &RECORDS.postgres[..RECORDS.postgres.len() - missing],
        ..earlier_records(missing)
    };
    [
        Release {
            schema: schema(2),
            acquire: "INSERT INTO lease (cluster, generation, holder) VALUES ('demo', 7, ?1)
                      ON CONFLICT (cluster) DO UPDATE SET holder = excluded.holder",
        },
        Release {
            schema: schema(1),
            acquire: "INSERT INTO lease (cluster, generation, holder, format) VALUES ('demo', 7, ?1, 4)
                      ON CONFLICT (cluster) DO UPDATE SET holder = excluded.holder, format = excluded.format",
        },
    ]
}

async fn assert_old_writer_is_stopped(release: &Release, old: Connection, new: Connection, store: SqlStore) {
    old.change(release.acquire, params!["a holder"]).unwrap();
    old.change("INSERT INTO cluster (name, revision, record) VALUES ('demo', 1, ?1)", params!["{}"]).unwrap();

    assert!(new.migrate(&RECORDS, |_| Ok(())).unwrap());
    assert!(!new.migrate(&RECORDS, |_| Ok(())).unwrap());
    assert_eq!(marked(&new).unwrap(), ["demo"]);
    let lease = store.acquire(&demo(), &here(), LONG_MS).await.unwrap();
    assert_eq!(lease.generation.0, 8);
    store.release(&lease).await.unwrap();

    let refusal = muster_stdx::chain(&old.change(release.acquire, params!["a holder"]).unwrap_err());
    assert!(refusal.contains("only muster 0.6 or later"), "{refusal}");
}

#[tokio::test]
async fn earlier_releases_cannot_use_a_converted_file() {
    for release in releases() {
        let place = TempStore::new();
        let open_old = || Connection::open(&place.path(), &release.schema);
        let old = open_old().unwrap();
        let new = Connection::open(&place.path(), &RECORDS).unwrap();
        assert_old_writer_is_stopped(&release, old, new, SqlStore::open(&place.path()).unwrap()).await;
        assert!(open_old().is_err());
    }
}

#[tokio::test]
async fn earlier_releases_cannot_use_a_converted_database() {
    for release in releases() {
        let postgres = Postgres::start();
        let open_old = || postgres.open().connection(&release.schema);
        let old = open_old().unwrap();
        let server = postgres.open();
        let store = SqlStore::on_server(&server, Arc::new(Timestamp::now)).unwrap();
        assert_old_writer_is_stopped(&release, old, server.connection(&RECORDS).unwrap(), store).await;
        assert!(open_old().is_err());
    }
}
