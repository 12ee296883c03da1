//! The event log: order and limits of queries.

use muster_types::ClusterName;

use super::fixture::{Backend, demo, event, numbers};

pub async fn the_last_events_come_oldest_first(backend: &dyn Backend) {
    let store = backend.open();
    store.append_events(&demo(), &[]).await.unwrap();
    assert_eq!(store.events(&demo(), 10).await.unwrap(), []);
    for batch in [0..3, 3..4, 4..10] {
        let batch: Vec<_> = batch.map(event).collect();
        store.append_events(&demo(), &batch).await.unwrap();
    }
    let other = ClusterName::new("other").unwrap();
    store.append_events(&other, &[event(77)]).await.unwrap();
    for (limit, expected) in [(0, vec![]), (1, vec![9]), (4, vec![6, 7, 8, 9]), (100, (0..10).collect())] {
        assert_eq!(numbers(&store.events(&demo(), limit).await.unwrap()), expected, "limit {limit}");
    }
    assert_eq!(numbers(&store.events(&demo(), usize::MAX).await.unwrap()).len(), 10);
    assert_eq!(numbers(&store.events(&other, 10).await.unwrap()), [77]);
}
