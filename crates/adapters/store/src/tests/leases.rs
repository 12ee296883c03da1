//! Tests leases: one writer at a time, and fencing of earlier ones.

use std::process::{Command, Stdio};
use std::sync::Arc;

use muster_store::{ClusterRecord, LeaseHolder, Store as _, StoreError};
use muster_types::{Generation, SignedDuration, Timestamp};
use parking_lot::Mutex;

use super::{LONG_MS, TempStore, assert_fenced, cluster, demo, here, lease, node};
use crate::SqlStore;

/// A clock that tests can set.
#[derive(Clone, Default)]
struct Hand {
    now: Arc<Mutex<Timestamp>>,
}

impl Hand {
    fn open(&self, place: &TempStore) -> SqlStore {
        let hand = self.clone();
        SqlStore::open_with_clock(&place.path(), Arc::new(move || *hand.now.lock())).unwrap()
    }

    fn pass(&self, milliseconds: i64) {
        *self.now.lock() += SignedDuration::from_millis(milliseconds);
    }
}

/// A process that has ended. Its id may be reused, but not with the same start time.
fn dead() -> LeaseHolder {
    let mut child = Command::new("sleep").arg("1000").stdin(Stdio::null()).spawn().unwrap();
    let pid = child.id();
    let holder = LeaseHolder { pid, start_ticks: muster_sys::process::start_ticks(pid).unwrap(), ..here() };
    child.kill().unwrap();
    child.wait().unwrap();
    holder
}

#[tokio::test]
async fn a_lease_ends_with_its_time_and_renewing_prolongs_it() {
    let (place, hand) = (TempStore::new(), Hand::default());
    let store = hand.open(&place);
    let held = store.acquire(&demo(), &here(), 10_000).await.unwrap();
    hand.pass(9_000);
    let renewed = store.renew(&held, 10_000).await.unwrap();
    assert_eq!(renewed.expires_at.duration_since(held.expires_at), SignedDuration::from_secs(9));
    assert_eq!((renewed.acquired_at, renewed.generation), (held.acquired_at, held.generation));
    assert_eq!(store.renew(&held, 1).await.unwrap(), renewed, "a renewal never shortens");
    hand.pass(9_999);
    assert!(matches!(store.acquire(&demo(), &here(), 10_000).await, Err(StoreError::Leased { .. })));
    hand.pass(1);
    // It has expired but nobody took it, so its holder may continue and renew it.
    store.put_cluster(&cluster(), held.generation).await.unwrap();
    let renewed = store.renew(&renewed, 10_000).await.unwrap();
    assert!(matches!(store.acquire(&demo(), &here(), 10_000).await, Err(StoreError::Leased { .. })));
    hand.pass(10_000);
    let next = store.acquire(&demo(), &here(), 10_000).await.unwrap();
    assert_eq!(next.generation, Generation(2));
    assert_fenced(&store.renew(&renewed, 10_000).await, renewed.generation);
    let late = ClusterRecord { revision: 1, ..cluster() };
    assert_fenced(&store.put_cluster(&late, renewed.generation).await, renewed.generation);
}

#[tokio::test]
async fn a_lease_cannot_be_taken_for_ever() {
    let (place, hand) = (TempStore::new(), Hand::default());
    let store = hand.open(&place);
    let held = store.acquire(&demo(), &here(), u64::MAX).await.unwrap();
    assert_eq!(held.expires_at.duration_since(held.acquired_at), SignedDuration::from_hours(24));
    hand.pass(24 * 3_600_000);
    store.acquire(&demo(), &here(), 1).await.unwrap();
}

#[tokio::test]
async fn a_dead_process_holds_nothing() {
    let place = TempStore::new();
    let store = place.open();
    let held = store.acquire(&demo(), &dead(), LONG_MS).await.unwrap();
    let next = lease(&store).await;
    assert_eq!(next.generation, Generation(held.generation.0 + 1));
    assert_fenced(&store.put_cluster(&cluster(), held.generation).await, held.generation);
}

#[tokio::test]
async fn a_holder_that_cannot_be_checked_keeps_the_lease() {
    // Same boot id, different host name: a container, whose process ids cannot be looked up here.
    for holder in [
        LeaseHolder { host: "elsewhere".to_owned(), ..dead() },
        LeaseHolder { host: "elsewhere".to_owned(), boot_id: "another".to_owned(), ..dead() },
    ] {
        let place = TempStore::new();
        let store = place.open();
        store.acquire(&demo(), &holder, LONG_MS).await.unwrap();
        let refused = store.acquire(&demo(), &here(), LONG_MS).await;
        assert!(matches!(refused, Err(StoreError::Leased { .. })), "{holder:?}");
    }
}

#[tokio::test]
async fn a_reboot_of_the_host_frees_its_leases() {
    let place = TempStore::new();
    let store = place.open();
    let before = LeaseHolder { boot_id: "the boot before".to_owned(), ..here() };
    store.acquire(&demo(), &before, LONG_MS).await.unwrap();
    assert_eq!(lease(&store).await.generation, Generation(2));
}

#[tokio::test]
async fn a_backup_is_consistent_and_has_the_files_but_no_lease() {
    let place = TempStore::new();
    let store = place.open();
    let held = lease(&store).await;
    store.put_cluster(&cluster(), held.generation).await.unwrap();
    let file = crate::KeptFile { path: "clusters/demo/pki/ca.crt".to_owned(), content: vec![0, 1, 255] };
    let copy = place.path().with_file_name("copy");
    crate::back_up(&place.path(), &copy, |keep| keep(file.clone())).unwrap();
    store.put_node(&node(1), held.generation).await.unwrap();
    assert_eq!(crate::kept_files(&copy).unwrap(), [file]);
    let copied = SqlStore::open(&copy).unwrap();
    assert_eq!((copied.clusters().await.unwrap().len(), copied.nodes(&demo()).await.unwrap().len()), (1, 0));
    assert_eq!(lease(&copied).await.generation, Generation(held.generation.0 + 1));
    assert!(crate::kept_files(&place.path()).is_err(), "a state is no backup");
}
