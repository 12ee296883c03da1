//! Gives simultaneous calls for different nodes a fixed order, so that a seed gives the same story again.
//!
//! Tokio wakes the receivers of a `watch` channel in a random order, which would decide who rolls the dice first.

use std::time::Duration;

use async_trait::async_trait;
use muster_api::Event;
use muster_cloud_sim::store::SimStore;
use muster_store::{ClusterRecord, Intent, IntentId, Lease, LeaseHolder, NodeRecord, Revision, Store, StoreError};
use muster_types::{ClusterName, Generation, NodeName};

pub(super) struct OrderedStore(pub(super) SimStore);

/// Waits for a time that differs between all nodes of a story: the first eight of `db`, `old` and `web`.
pub(super) async fn stagger(node: &NodeName) {
    let of_group = u64::from(node.as_str().as_bytes()[0] % 5);
    let of_number = u64::from(node.index().unwrap_or_default() % 8) * 5;
    tokio::time::sleep(Duration::from_millis(1 + of_group + of_number)).await;
}

#[async_trait]
impl Store for OrderedStore {
    fn documents(&self) -> muster_store::Documents {
        self.0.documents()
    }

    async fn clusters(&self) -> Result<Vec<ClusterRecord>, StoreError> {
        self.0.clusters().await
    }

    async fn cluster(&self, name: &ClusterName) -> Result<Option<ClusterRecord>, StoreError> {
        self.0.cluster(name).await
    }

    async fn put_cluster(&self, record: &ClusterRecord, under: Generation) -> Result<Revision, StoreError> {
        self.0.put_cluster(record, under).await
    }

    async fn remove_cluster(&self, name: &ClusterName, under: Generation) -> Result<(), StoreError> {
        self.0.remove_cluster(name, under).await
    }

    async fn nodes(&self, cluster: &ClusterName) -> Result<Vec<NodeRecord>, StoreError> {
        self.0.nodes(cluster).await
    }

    async fn put_node(&self, record: &NodeRecord, under: Generation) -> Result<Revision, StoreError> {
        stagger(&record.name).await;
        self.0.put_node(record, under).await
    }

    async fn remove_node(&self, cluster: &ClusterName, node: &NodeName, under: Generation) -> Result<(), StoreError> {
        stagger(node).await;
        self.0.remove_node(cluster, node, under).await
    }

    async fn begin(&self, intent: &Intent, under: Generation) -> Result<(), StoreError> {
        stagger(&intent.node).await;
        self.0.begin(intent, under).await
    }

    async fn finish(
        &self,
        cluster: &ClusterName,
        id: &IntentId,
        node: Option<&NodeRecord>,
        under: Generation,
    ) -> Result<Revision, StoreError> {
        if let Some(record) = node {
            stagger(&record.name).await;
        }
        self.0.finish(cluster, id, node, under).await
    }

    async fn open_intents(&self, cluster: &ClusterName) -> Result<Vec<Intent>, StoreError> {
        self.0.open_intents(cluster).await
    }

    async fn append_events(&self, cluster: &ClusterName, events: &[Event]) -> Result<(), StoreError> {
        self.0.append_events(cluster, events).await
    }

    async fn events_after(
        &self,
        cluster: &ClusterName,
        number: u64,
        limit: usize,
    ) -> Result<Vec<(Event, u64)>, StoreError> {
        self.0.events_after(cluster, number, limit).await
    }

    async fn acquire(&self, cluster: &ClusterName, holder: &LeaseHolder, ttl_ms: u64) -> Result<Lease, StoreError> {
        self.0.acquire(cluster, holder, ttl_ms).await
    }

    async fn generation(&self, cluster: &ClusterName) -> Result<Generation, StoreError> {
        self.0.generation(cluster).await
    }

    async fn renew(&self, lease: &Lease, ttl_ms: u64) -> Result<Lease, StoreError> {
        self.0.renew(lease, ttl_ms).await
    }

    async fn release(&self, lease: &Lease) -> Result<(), StoreError> {
        self.0.release(lease).await
    }

    async fn raise(&self, lease: &Lease, newest: Generation) -> Result<Lease, StoreError> {
        self.0.raise(lease, newest).await
    }
}
