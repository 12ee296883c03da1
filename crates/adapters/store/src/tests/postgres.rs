//! Tests the store on a server: the contract, and what differs when several machines share a state.

use std::sync::Arc;
use std::time::Duration;

use muster_sql::{CONTROL, Server};
use muster_store::contract::fixture::{Backend, LONG_MS, assert_fenced, cluster, demo, event, node};
use muster_store::{Durability, LeaseHolder, Store, StoreError};
use muster_testkit::{PATIENCE, Postgres, wait_for};
use muster_types::Timestamp;

use super::here;
use crate::{RECORDS, SqlStore, release_own_leases};

const HOUR: Duration = Duration::from_hours(1);

muster_store::store_contract!(Database(Postgres::start()));

struct Database(Postgres);

impl Backend for Database {
    fn open(&self) -> Box<dyn Store> {
        Box::new(store(&self.0.open()))
    }

    fn holder(&self) -> LeaseHolder {
        here()
    }
}

fn store(server: &Server) -> SqlStore {
    SqlStore::on_server(server, Arc::new(Timestamp::now)).unwrap()
}

#[tokio::test]
async fn leases_depend_neither_on_the_clocks_nor_on_the_names_of_machines() {
    let postgres = Postgres::start();
    let (server, other) = (postgres.open(), LeaseHolder { boot_id: "of another machine".to_owned(), ..here() });
    let [late, early] = [Timestamp::now() - HOUR * 48, Timestamp::now() + HOUR * 48]
        .map(|now| SqlStore::on_server(&server, Arc::new(move || now)).unwrap());
    let held = late.acquire(&demo(), &other, LONG_MS).await.unwrap();
    assert!(matches!(early.acquire(&demo(), &here(), LONG_MS).await, Err(StoreError::Leased { .. })));
    release_own_leases(&server, &here()).unwrap();
    late.renew(&held, LONG_MS).await.unwrap();
    late.release(&held).await.unwrap();

    let expired = early.acquire(&demo(), &other, 0).await.unwrap();
    let own = late.acquire(&demo(), &here(), LONG_MS).await.unwrap();
    assert_fenced(&early.put_cluster(&cluster(), expired.generation).await, expired.generation);
    release_own_leases(&server, &here()).unwrap();
    assert_fenced(&late.put_cluster(&cluster(), own.generation).await, own.generation);
}

#[tokio::test]
async fn a_controller_commits_nothing_after_a_takeover_not_even_what_it_had_begun() {
    let postgres = Postgres::start();
    let (old, new) = (postgres.open(), postgres.open());
    let (old_store, frozen) = (store(&old), old.connection(&RECORDS).unwrap());
    let _lease = old.take_lease(CONTROL, "old", HOUR).unwrap().unwrap();
    assert!(new.take_lease(CONTROL, "new", HOUR).unwrap().is_none());
    let under = old_store.acquire(&demo(), &here(), LONG_MS).await.unwrap().generation;
    old_store.put_node(&node(1), under).await.unwrap();

    frozen.begin(Durability::PowerFailure).unwrap();
    assert_eq!(frozen.change("DELETE FROM node", &[]).unwrap(), 1);
    new.connection(&RECORDS).unwrap().execute("UPDATE named_lease SET expires_ms = 0", &[]).unwrap();
    // Waits until the server has ended the idle transaction.
    let _taken = new.take_lease(CONTROL, "new", HOUR).unwrap().unwrap();
    frozen.commit().unwrap_err();
    for error in
        [old_store.put_node(&node(2), under).await.unwrap_err(), old_store.documents().put("a", "b").unwrap_err()]
    {
        assert!(muster_stdx::chain(&error).contains("another controller has taken over"), "{error:?}");
    }
    assert_eq!(store(&new).nodes(&demo()).await.unwrap().len(), 1);
    assert!(store(&new).documents().is_empty().unwrap());
}

#[test]
fn connections_that_are_made_during_a_promotion_agree_on_the_timeline() {
    let primary = Postgres::start();
    primary.open();
    let replica = primary.replica(muster_testkit::free_port());
    let first_timeline = || {
        wait_for("the promotion", PATIENCE, || {
            let server = replica.open();
            server.replica_warning().unwrap().is_none().then(|| server.timeline().unwrap())
        })
    };
    std::thread::scope(|scope| {
        let clients = [(); 6].map(|()| scope.spawn(first_timeline));
        replica.promote();
        for client in clients {
            assert_eq!(&client.join().unwrap()[..8], "00000002");
        }
    });
}

#[tokio::test]
async fn an_outage_is_reported_and_ends_by_itself() {
    let mut postgres = Postgres::start();
    let server = postgres.open();
    let (store, mut changes) = (store(&server), server.changes());
    changes.changed().await.unwrap();
    store.append_events(&demo(), &[event(1)]).await.unwrap();
    changes.changed().await.unwrap();
    let before = server.timeline().unwrap();
    postgres.stop();
    let error = store.clusters().await.unwrap_err();
    let message = muster_stdx::chain(&error);
    assert!(matches!(error, StoreError::Unavailable { .. }) && message.contains("is unavailable"), "{message}");
    postgres.start_again();
    let after = wait_for("the connection", PATIENCE, || server.timeline().ok());
    assert_eq!(after, before);
    assert_eq!(store.events(&demo(), 9).await.unwrap(), [event(1)]);
}

#[tokio::test]
async fn the_number_of_a_lost_event_does_not_recur() {
    let primary = Postgres::start();
    let old = store(&primary.open());
    old.append_events(&demo(), &[event(1)]).await.unwrap();
    let replica = primary.replica(muster_testkit::free_port());
    replica.fall_behind();
    old.append_events(&demo(), &[event(2)]).await.unwrap();
    let (_, lost) = old.events_after(&demo(), 0, 1).await.unwrap().remove(0);
    replica.promote();

    let new = store(&replica.open());
    new.append_events(&demo(), &[event(3)]).await.unwrap();
    assert_eq!(new.events_after(&demo(), lost, 9).await.unwrap()[0].0, event(3));
    assert_eq!(new.events(&demo(), 9).await.unwrap(), [event(1), event(3)]);
}

#[test]
fn combined_writes_keep_their_order_and_their_values() {
    let postgres = Postgres::start();
    let connection = postgres.open().connection(&RECORDS).unwrap();
    connection.execute("CREATE TABLE sample (id bigint PRIMARY KEY, word text, secret bytea)", &[]).unwrap();
    let insert = "INSERT INTO sample (id, word) VALUES (?1, ?2) ON CONFLICT (id) DO UPDATE SET word = excluded.word";
    let update = "UPDATE sample SET secret = ?2 WHERE id = ?1";
    let value =
        |number: u64| (!number.is_multiple_of(3)).then(|| "{\"\0ü,".repeat(usize::from(number.is_multiple_of(2))));

    connection.begin(Durability::PowerFailure).unwrap();
    // Each row is written twice, and some updates find none.
    for (sql, rows) in [(insert, 31), (update, 41)] {
        for number in 0..2 * rows {
            connection.write_row(sql, (number % rows, 0), muster_sql::params![number % rows, value(number)]).unwrap();
        }
    }
    let combined = connection.query("SELECT name FROM pg_prepared_statements WHERE statement ~ 'un[n]est'", &[]);
    assert_eq!(combined.unwrap().len(), 2);
    connection.commit().unwrap();

    let rows = connection.query("SELECT word, secret FROM sample ORDER BY id", &[]).unwrap();
    let found: Vec<[Option<String>; 2]> =
        rows.iter().map(|row| [0, 1].map(|column| row.get(column).unwrap())).collect();
    assert_eq!(found, (0..31).map(|id| [value(id + 31), value(id + 41)]).collect::<Vec<_>>());
}
