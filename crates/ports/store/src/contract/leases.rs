//! Leases: one writer at a time, and fencing of earlier ones.

use muster_types::Generation;

use super::fixture::{Backend, LONG_MS, assert_fenced, cluster, demo, intent, lease, node, node_name};
use crate::StoreError;

pub async fn a_held_lease_is_refused_and_says_who_holds_it(backend: &dyn Backend) {
    let (one, two) = (backend.open(), backend.open());
    let held = lease(backend, &*one).await;
    assert_eq!(held.generation, Generation(1));
    let error = two.acquire(&demo(), &backend.holder(), LONG_MS).await.unwrap_err();
    let reported = error.to_string();
    assert!(matches!(error, StoreError::Leased { lease } if *lease == held));
    assert!(reported.contains(&format!("process {} on {}", held.holder.pid, held.holder.host)), "{reported}");
    one.release(&held).await.unwrap();
    assert_eq!(two.acquire(&demo(), &backend.holder(), LONG_MS).await.unwrap().generation, Generation(2));
}

pub async fn every_write_is_fenced(backend: &dyn Backend) {
    let store = backend.open();
    let old = lease(backend, &*store).await;
    store.begin(&intent("one", 1), old.generation).await.unwrap();
    store.release(&old).await.unwrap();
    let new = lease(backend, &*store).await;
    for under in [old.generation, Generation(0), Generation(new.generation.0 + 1), Generation(u64::MAX)] {
        assert_fenced(&store.put_cluster(&cluster(), under).await, under);
        assert_fenced(&store.remove_cluster(&demo(), under).await, under);
        assert_fenced(&store.put_node(&node(1), under).await, under);
        assert_fenced(&store.remove_node(&demo(), &node_name(1), under).await, under);
        assert_fenced(&store.begin(&intent("two", 1), under).await, under);
        assert_fenced(&store.finish(&demo(), &intent("one", 1).id, None, under).await, under);
    }
    assert_fenced(&store.renew(&old, LONG_MS).await, old.generation);
    assert_fenced(&store.release(&old).await, old.generation);
    assert_eq!(store.open_intents(&demo()).await.unwrap().len(), 1);
    store.put_cluster(&cluster(), new.generation).await.unwrap();
}

pub async fn a_released_lease_writes_no_more(backend: &dyn Backend) {
    let store = backend.open();
    let held = lease(backend, &*store).await;
    store.release(&held).await.unwrap();
    store.release(&held).await.unwrap();
    assert_fenced(&store.put_cluster(&cluster(), held.generation).await, held.generation);
    assert_fenced(&store.renew(&held, LONG_MS).await, held.generation);
}

pub async fn the_generation_only_grows_even_when_the_cluster_goes(backend: &dyn Backend) {
    for expected in 1..=3 {
        let store = backend.open();
        let held = lease(backend, &*store).await;
        assert_eq!(held.generation, Generation(expected));
        store.put_cluster(&cluster(), held.generation).await.unwrap();
        store.remove_cluster(&demo(), held.generation).await.unwrap();
        store.release(&held).await.unwrap();
    }
}

pub async fn a_lease_can_be_raised_above_what_others_have_given_out(backend: &dyn Backend) {
    let store = backend.open();
    assert_eq!(store.generation(&demo()).await.unwrap(), Generation(0));
    let held = lease(backend, &*store).await;
    let raised = store.raise(&held, Generation(41)).await.unwrap();
    assert_eq!(raised.generation, Generation(42));
    assert_eq!(store.generation(&demo()).await.unwrap(), Generation(42));
    store.put_cluster(&cluster(), raised.generation).await.unwrap();
    assert_fenced(&store.put_node(&node(1), held.generation).await, held.generation);
    // A lower number changes nothing; a lease that is not held cannot be raised.
    assert_eq!(store.raise(&raised, Generation(3)).await.unwrap().generation, Generation(42));
    assert!(matches!(store.raise(&held, Generation(50)).await, Err(StoreError::Fenced { .. })));
}
