//! Follows the events of a cluster. A database that has returned to a snapshot uses their numbers again, so the time is compared too.

use muster_api::Event;
use muster_store::{Store, StoreError};
use muster_types::{ClusterName, Timestamp};

/// The last event that was read.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct EventCursor {
    number: u64,
    at: Timestamp,
}

impl EventCursor {
    /// Returns the newest of the later events, and the position after them.
    pub(crate) async fn read(
        self,
        store: &dyn Store,
        cluster: &ClusterName,
        limit: usize,
    ) -> Result<(Vec<Event>, Self), StoreError> {
        let mut found = store.events_after(cluster, self.number.saturating_sub(1), limit).await?;
        let is_kept = found.first().is_some_and(|(event, number)| *number > self.number || event.at == self.at);
        if !is_kept {
            found = store.events_after(cluster, 0, limit).await?;
        }
        let next = found.last().map_or(self, |(event, number)| Self { number: *number, at: event.at });
        found.retain(|(event, number)| if is_kept { *number > self.number } else { event.at > self.at });
        Ok((found.into_iter().map(|(event, _)| event).collect(), next))
    }
}
