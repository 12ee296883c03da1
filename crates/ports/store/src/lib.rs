//! The interface of the state store: records of clusters and nodes, documents, and leases that give each cluster a single
//! writer. Every implementation must pass the contract suite (`contract`).

#[cfg(feature = "contract")]
pub mod contract;
mod documents;
mod memory;
mod stored_text;
mod types;

pub use documents::{
    CLUSTERS, COPIED_CONTENT, DocumentStore, Documents, Durability, StoredDocument, Visit, Write, is_copied_content,
};
pub use stored_text::StoredText;
pub use types::{
    ClusterRecord, Drained, Expiry, FormerRecord, Intent, IntentAction, IntentId, Lease, LeaseHolder, LoginDefect,
    NodeRecord, ProviderChoice, ProviderRecord, Reading, Revision, StoreError, TrialRecord,
};

use async_trait::async_trait;
use muster_api::Event;
use muster_types::{ClusterName, Generation, NodeName};

/// Every write names the generation of its lease; a write under a lost lease fails with
/// `StoreError::Fenced`. Records have a revision, and a write with an old one fails with `StoreError::Conflict`.
/// When a write returns, it is on disk.
#[async_trait]
pub trait Store: Send + Sync {
    /// All documents. Their writers need no lease: revisions protect them from each other.
    fn documents(&self) -> Documents;

    async fn clusters(&self) -> Result<Vec<ClusterRecord>, StoreError>;

    async fn cluster(&self, name: &ClusterName) -> Result<Option<ClusterRecord>, StoreError>;

    /// Writes a cluster whose stored revision is `record.revision` (0 if it does not exist yet); returns the new revision.
    async fn put_cluster(&self, record: &ClusterRecord, under: Generation) -> Result<Revision, StoreError>;

    /// Deletes the cluster, its nodes and intents. Events and the lease's generation are kept.
    async fn remove_cluster(&self, name: &ClusterName, under: Generation) -> Result<(), StoreError>;

    async fn nodes(&self, cluster: &ClusterName) -> Result<Vec<NodeRecord>, StoreError>;

    async fn put_node(&self, record: &NodeRecord, under: Generation) -> Result<Revision, StoreError>;

    async fn remove_node(&self, cluster: &ClusterName, node: &NodeName, under: Generation) -> Result<(), StoreError>;

    /// Records an intent before the provider is called.
    async fn begin(&self, intent: &Intent, under: Generation) -> Result<(), StoreError>;

    /// Marks an intent as done and writes the node's new state in the same transaction; `None` deletes the node.
    async fn finish(
        &self,
        cluster: &ClusterName,
        id: &IntentId,
        node: Option<&NodeRecord>,
        under: Generation,
    ) -> Result<Revision, StoreError>;

    /// Intents that were begun and not finished, oldest first.
    async fn open_intents(&self, cluster: &ClusterName) -> Result<Vec<Intent>, StoreError>;

    /// Appends to the event log, which needs no lease.
    async fn append_events(&self, cluster: &ClusterName, events: &[Event]) -> Result<(), StoreError>;

    /// The last `limit` events of a cluster, oldest first.
    async fn events(&self, cluster: &ClusterName, limit: usize) -> Result<Vec<Event>, StoreError> {
        let numbered = self.events_after(cluster, 0, limit).await?;
        Ok(numbered.into_iter().map(|(event, _)| event).collect())
    }

    /// Events after the one with the given number, each with its own number. Numbers start at 1 and only increase.
    async fn events_after(
        &self,
        cluster: &ClusterName,
        number: u64,
        limit: usize,
    ) -> Result<Vec<(Event, u64)>, StoreError>;

    /// Acquires the lease of a cluster for `ttl_ms`, or fails with its holder (`StoreError::Leased`). A lease can be taken over if
    /// it has expired, or if its holder was a process on this host in this boot and no longer exists. The generation grows by one.
    async fn acquire(&self, cluster: &ClusterName, holder: &LeaseHolder, ttl_ms: u64) -> Result<Lease, StoreError>;

    /// The newest generation of a cluster's lease, whoever holds it; 0 if there was none.
    async fn generation(&self, cluster: &ClusterName) -> Result<Generation, StoreError>;

    /// Extends a lease; fails with `StoreError::Fenced` if it was lost.
    async fn renew(&self, lease: &Lease, ttl_ms: u64) -> Result<Lease, StoreError>;

    async fn release(&self, lease: &Lease) -> Result<(), StoreError>;

    /// Raises the generation of a held lease above `newest`: nodes have obeyed that generation under a state that was lost, or of
    /// which this one is an old copy.
    async fn raise(&self, lease: &Lease, newest: Generation) -> Result<Lease, StoreError>;
}
