//! Sends the health events of each cluster to the target of an option, in order and at least once, whichever process has logged them.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use muster_api::{Condition, Event};
use muster_app::error::Failure;
use muster_cluster::state::health_record::Recorder;
use muster_engine::certificates::SANDBOX_COPY;
use muster_server::Next;
use muster_types::{ClusterName, Timestamp};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;

use super::ClusterReconciler;
use super::cluster_pass::ClusterPass;
use crate::events::cursor::EventCursor;
use crate::notify::notification::{Notification, condition};
use crate::notify::target::Target;

const INTERVAL: Duration = Duration::from_secs(5);
/// As many as the store keeps.
const EVENTS_SEARCHED: usize = 100_000;

pub(super) struct Notifications {
    target: Target,
    started_at: Timestamp,
    failures: Counter,
    /// The last event that needs no further attempt. The store has a time instead: a restore renumbers events.
    done: Mutex<BTreeMap<ClusterName, EventCursor>>,
}

impl Notifications {
    pub(super) fn new(target: Target, failures: Counter) -> Self {
        Self { target, started_at: Timestamp::now(), failures, done: Mutex::default() }
    }

    /// Drops what an earlier controller has sent. A new target gets only those past events whose problems still exist.
    async fn drop_old(&self, events: &mut Vec<Event>, cluster: &ClusterPass<'_>) -> Result<(), Failure> {
        let (store, record) = (&*cluster.clusters.state.store, &cluster.record);
        if let Some(sent) = store.documents().cluster(&record.name).json::<Timestamp>(self.name())? {
            events.retain(|event| event.at > sent);
            return Ok(());
        }
        let recorder = Recorder::begin(store, record).await?;
        let problems = || recorder.previous().iter().filter(|known| known.needs_attention());
        let persists = |old: &Condition| problems().any(|known| (known.key(), known.since) == (old.key(), old.since));
        events.retain(|event| event.at >= self.started_at || condition(event).is_some_and(persists));
        Ok(())
    }
}

#[async_trait]
impl ClusterReconciler for Notifications {
    fn name(&self) -> &'static str {
        self.target.name()
    }

    fn interval(&self) -> Duration {
        INTERVAL
    }

    fn changes_clusters(&self) -> bool {
        false
    }

    fn reports_health(&self) -> bool {
        true
    }

    async fn pass(&self, cluster: &ClusterPass<'_>) -> Result<Next, Failure> {
        let (store, name) = (&cluster.clusters.state.store, &cluster.record.name);
        if store.documents().cluster(name).contains(SANDBOX_COPY)? {
            return Ok(Next::Again);
        }
        let done = self.done.lock().get(name).copied();
        let (mut events, last) = done.unwrap_or_default().read(&**store, name, EVENTS_SEARCHED).await?;
        events.retain(|event| event.at >= cluster.record.created_at && condition(event).is_some());
        if done.is_none() {
            self.drop_old(&mut events, cluster).await?;
        }
        if let Some(newest) = events.last() {
            let notification = Notification::of_log(name, &events);
            let Some(result) = cluster.token.run_until_cancelled(self.target.send(&notification)).await else {
                return Ok(Next::Again);
            };
            self.failures.inc_by(result.is_err().into());
            result.map_err(anyhow::Error::msg)?;
            // Noted before it is stored, so that a full disk does not repeat the notification.
            self.done.lock().insert(name.clone(), last);
            if store.cluster(name).await?.is_some_and(|record| !record.removing) {
                store.documents().cluster(name).put_json(self.name(), &newest.at)?;
            }
        }
        self.done.lock().insert(name.clone(), last);
        Ok(Next::Again)
    }

    fn forget(&self, cluster: &ClusterName) {
        self.done.lock().remove(cluster);
    }
}
