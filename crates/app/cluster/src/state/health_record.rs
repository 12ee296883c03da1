//! Keeps the last known health of a cluster in the store, and turns its changes into events.

use std::collections::BTreeMap;

use muster_api::{Condition, EVENT_VERSION, Event, EventBody, HealthState};
use muster_store::{ClusterRecord, Revision, Store, StoreError, Write};
use muster_types::{Generation, ResourceKind, RunId, SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

pub(crate) const DOCUMENT: &str = "health";
/// An unchanged record is written again after this time, so that its age shows whether anybody still observes.
const REFRESH: SignedDuration = SignedDuration::from_mins(5);

#[derive(Debug, Serialize, Deserialize)]
pub struct HealthRecord {
    pub at: Timestamp,
    /// Of the cluster's lease. If there is a newer one, a command may have changed the cluster since.
    generation: Generation,
    /// A resource that is changing keeps its earlier condition.
    pub conditions: Vec<Condition>,
}

/// Records one observation. Of concurrent ones only the first to finish counts, so no change is logged twice.
pub struct Recorder<'a> {
    store: &'a dyn Store,
    cluster: &'a ClusterRecord,
    generation: Generation,
    revision: Revision,
    last: Option<HealthRecord>,
}

/// The last observation, unless a command has changed the cluster since.
pub async fn last_known(store: &dyn Store, cluster: &ClusterRecord) -> Result<Option<HealthRecord>, StoreError> {
    let Recorder { last, generation, .. } = Recorder::begin(store, cluster).await?;
    Ok(last.filter(|last| last.generation == generation))
}

/// Stands for all resources of a cluster that cannot be observed.
pub fn unobservable(reason: &str) -> Condition {
    Condition::new(ResourceKind::Node, "*", HealthState::Unknown, format!("the cluster cannot be observed: {reason}"))
        .with_remedy("check the connection to its provider, and the credentials")
}

/// Stands for a condition that is no longer observed.
pub fn ended(gone: &Condition) -> Condition {
    Condition::new(gone.kind, &gone.name, HealthState::Inactive, "this condition no longer applies")
}

impl<'a> Recorder<'a> {
    pub async fn begin(store: &'a dyn Store, cluster: &'a ClusterRecord) -> Result<Self, StoreError> {
        let documents = store.documents().cluster(&cluster.name);
        let found = documents.get(DOCUMENT)?;
        let revision = found.as_ref().map_or(0, |found| found.revision);
        // An unreadable record is replaced, and so is that of an earlier cluster with the same name.
        let last = found.and_then(|found| documents.parse::<HealthRecord>(&found).ok());
        let last = last.filter(|last| last.at >= cluster.created_at);
        Ok(Self { store, cluster, generation: store.generation(&cluster.name).await?, revision, last })
    }

    pub fn previous(&self) -> &[Condition] {
        self.last.as_ref().map_or(&[], |last| &last.conditions)
    }

    /// The same, unless a command has changed the cluster since.
    pub(crate) fn current(&self) -> &[Condition] {
        self.last.as_ref().filter(|last| last.generation == self.generation).map_or(&[], |last| &last.conditions)
    }

    /// Records that nothing could be observed. Known problems remain.
    pub async fn fail(self, reason: &str) {
        let unknown = unobservable(reason);
        let mut conditions = self.previous().to_vec();
        conditions.retain(|condition| condition.key() != unknown.key());
        conditions.insert(0, unknown);
        self.finish(&mut conditions).await;
    }

    /// Also sets `since` of the conditions. Health must be shown even if it cannot be stored, as on a full disk.
    pub(crate) async fn finish(self, conditions: &mut [Condition]) {
        match self.write(conditions).await {
            Ok(()) | Err(StoreError::Conflict { .. }) => {}
            Err(error) => {
                tracing::warn!(cluster = %self.cluster.name, "cannot record health: {}", muster_stdx::chain(&error));
            }
        }
    }

    async fn write(&self, observed: &mut [Condition]) -> Result<(), StoreError> {
        let (at, name) = (Timestamp::now(), &self.cluster.name);
        let (conditions, changes) = compare(self.previous(), observed, at);
        let is_same =
            changes.is_empty() && conditions.iter().map(Condition::key).eq(self.current().iter().map(Condition::key));
        let is_recent = self.last.as_ref().is_some_and(|last| at.duration_since(last.at).abs() < REFRESH);
        if (is_same && is_recent) || self.store.cluster(name).await?.is_none_or(|cluster| cluster.removing) {
            return Ok(());
        }
        let record = Write::json(DOCUMENT, &HealthRecord { at, generation: self.generation, conditions })?;
        let unchanged = Write::Expect { name: DOCUMENT.to_owned(), revision: self.revision };
        self.store.documents().cluster(name).commit(vec![unchanged, record])?;
        let event = |body| Event { v: EVENT_VERSION, at, run: RunId::new("health"), body };
        let events: Vec<Event> = changes.into_iter().map(event).collect();
        if events.is_empty() { Ok(()) } else { self.store.append_events(name, &events).await }
    }
}

/// Returns the conditions to record, and the events.
fn compare(previous: &[Condition], observed: &mut [Condition], now: Timestamp) -> (Vec<Condition>, Vec<EventBody>) {
    let mut known: BTreeMap<String, &Condition> = previous.iter().map(|known| (known.resource(), known)).collect();
    let (mut recorded, mut events) = (Vec::new(), Vec::new());
    for condition in observed {
        let before = known.remove(&condition.resource());
        if condition.state == HealthState::Changing {
            recorded.extend(before.cloned());
            continue;
        }
        // A failover or a restart may begin and end between two observations; it shows in the cause.
        let is_running = condition.kind == ResourceKind::Service && condition.state == HealthState::Healthy;
        let same =
            before.filter(|before| before.state == condition.state && (!is_running || before.cause == condition.cause));
        condition.since = same.map_or(Some(now), |same| same.since);
        if same.is_none() && (before.is_some() || condition.needs_attention()) {
            events
                .push(EventBody::Health { condition: condition.clone(), previous: before.map(|before| before.state) });
        }
        recorded.push(condition.clone());
    }
    for gone in known.into_values().filter(|gone| gone.needs_attention()) {
        events.push(EventBody::Health { condition: ended(gone), previous: Some(gone.state) });
    }
    (recorded, events)
}

#[cfg(test)]
mod tests {
    use HealthState::{Changing, Failed, Healthy, Inactive, Unknown};
    use muster_store_sql::SqlStore;

    use super::*;

    fn service(state: HealthState, cause: &str) -> Condition {
        Condition::new(ResourceKind::Service, "wiki", state, cause)
    }

    fn states(events: impl IntoIterator<Item = EventBody>) -> Vec<HealthState> {
        let state = |event| if let EventBody::Health { condition, .. } = event { Some(condition.state) } else { None };
        events.into_iter().filter_map(state).collect()
    }

    #[test]
    fn only_changes_are_events() {
        let mut known = Vec::new();
        let mut observe = |mut observed: Vec<Condition>| {
            let (recorded, events) = compare(&known, &mut observed, Timestamp::now());
            known = recorded;
            states(events)
        };
        assert_eq!(observe(vec![service(Healthy, "on n-1")]), []);
        assert_eq!(observe(vec![service(Healthy, "on n-2")]), [Healthy]);
        assert_eq!(observe(vec![service(Failed, "exit code 1")]), [Failed]);
        assert_eq!(observe(vec![service(Changing, "starting")]), []);
        assert_eq!(observe(vec![service(Failed, "exit code 2")]), []);
        assert_eq!(observe(Vec::new()), [Inactive]);
        assert_eq!(observe(vec![service(Failed, "exit code 1")]), [Failed]);
    }

    #[tokio::test]
    async fn concurrent_observers_log_once_and_a_failed_observation_clears_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let store = SqlStore::open(&folder.path().join("muster.db")).unwrap();
        let cluster = ClusterRecord::new("demo".parse().unwrap(), String::new(), "none".to_owned());
        let lease = store.acquire(&cluster.name, &crate::store::holder::holder("test").unwrap(), 60_000).await.unwrap();
        store.put_cluster(&cluster, lease.generation).await.unwrap();
        let begin = async || Recorder::begin(&store, &cluster).await.unwrap();
        for recorder in [begin().await, begin().await] {
            recorder.finish(&mut [service(Failed, "exit code 1")]).await;
        }
        begin().await.fail("no credentials").await;
        begin().await.fail("no credentials").await;
        let events = store.events(&cluster.name, 10).await.unwrap();
        assert_eq!(states(events.into_iter().map(|event| event.body)), [Failed, Unknown]);
        assert_eq!(last_known(&store, &cluster).await.unwrap().unwrap().conditions.len(), 2);
    }
}
