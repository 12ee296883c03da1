//! Sends the health events of each cluster to one target, in order and at least once, whichever process has logged them.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use muster_api::{Condition, EVENT_VERSION, Event, EventBody};
use muster_app::error::Failure;
use muster_cluster::health::record::Recorder;
use muster_engine::certificates::SANDBOX_COPY;
use muster_server::{Controller, Next};
use muster_types::{ClusterName, OneLine, Timestamp};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;

use super::ClusterReconciler;
use super::cluster_pass::ClusterPass;
use crate::event_cursor::EventCursor;
use crate::notify::{Notification, Target};

const INTERVAL: Duration = Duration::from_secs(5);
/// As many as the store keeps.
const EVENTS_SEARCHED: usize = 100_000;
const EVENTS_SENT_MAX: usize = 500;
const LINES_MAX: usize = 20;

pub(super) struct Notifications {
    target: Target,
    started_at: Timestamp,
    failures: Counter,
    /// The last event that needs no further attempt. The store has a time instead: a restore renumbers events.
    done: Mutex<BTreeMap<ClusterName, EventCursor>>,
}

impl Notifications {
    pub(super) fn all(controller: &mut Controller, targets: Vec<Target>) -> Vec<Self> {
        let (failures, started_at) = (Counter::default(), Timestamp::now());
        controller.metrics().register(
            "notification_failures",
            "Failed attempts to send changes of health",
            failures.clone(),
        );
        targets
            .into_iter()
            .map(|target| Self { target, started_at, failures: failures.clone(), done: Mutex::default() })
            .collect()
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
            let notification = notification(name, &events);
            let Some(result) = cluster.token.run_until_cancelled(self.target.send(&notification)).await else {
                return Ok(Next::Again);
            };
            self.failures.inc_by(result.is_err().into());
            result?;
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

fn condition(event: &Event) -> Option<&Condition> {
    if let EventBody::Health { condition, .. } = &event.body { Some(condition) } else { None }
}

fn notification<'a>(cluster: &'a ClusterName, events: &'a [Event]) -> Notification<'a> {
    let (earlier, shown) = events.split_at(events.len().saturating_sub(LINES_MAX));
    let earlier =
        (!earlier.is_empty()).then(|| format!("{cluster}: {} earlier changes are in `muster logs`", earlier.len()));
    let lines = shown
        .iter()
        .filter_map(condition)
        .map(|found| format!("{cluster}: {:.500}", OneLine(&found.to_string()).to_string()));
    let text = earlier.into_iter().chain(lines).collect::<Vec<_>>().join("\n");
    let omitted = events.len().saturating_sub(EVENTS_SENT_MAX);
    Notification { version: EVENT_VERSION, cluster: cluster.as_str(), text, events: &events[omitted..], omitted }
}
