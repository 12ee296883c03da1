//! Requests the heartbeat URL of a cluster's file while the controller watches that cluster, and its messages arrive.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_cluster::resources::notify::stored::Setting;
use muster_server::Next;
use muster_types::ClusterName;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;

use super::ClusterReconciler;
use super::cluster_pass::ClusterPass;
use super::messages::{Messages, count_failure, record_attempt};
use crate::monitoring::Monitor;
use crate::notify::notification::Notification;
use crate::notify::target::Target;

const INTERVAL: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_secs(15);

pub(super) struct Heartbeats {
    monitor: Monitor,
    messages: Arc<Messages>,
    failures: Counter,
    /// When the next one is due. A changed target gets one at once.
    next: Mutex<BTreeMap<ClusterName, (Target, Instant)>>,
}

impl Heartbeats {
    pub(super) fn new(monitor: Monitor, messages: Arc<Messages>, failures: Counter) -> Self {
        Self { monitor, messages, failures, next: Mutex::default() }
    }

    fn due_in(&self, cluster: &ClusterName, target: &Target) -> Duration {
        let next = self.next.lock();
        let due = next.get(cluster).filter(|(known, _)| known == target).map(|(_, due)| *due);
        due.map_or(Duration::ZERO, |due| due.saturating_duration_since(Instant::now()))
    }
}

#[async_trait]
impl ClusterReconciler for Heartbeats {
    fn name(&self) -> &'static str {
        "heartbeat"
    }

    fn interval(&self) -> Duration {
        INTERVAL
    }

    fn changes_clusters(&self) -> bool {
        false
    }

    async fn pass(&self, cluster: &ClusterPass<'_>) -> Result<Next, Failure> {
        let name = &cluster.record.name;
        let targets = Target::of_cluster(name, &cluster.clusters.context)?;
        let found = targets.into_iter().find(|(_, target)| target.is_heartbeat());
        let can_report = self.monitor.is_watching(name) && !self.messages.cannot_send(name);
        let Some((key, target)) = found.filter(|_| can_report) else { return Ok(Next::Again) };
        let Some(Setting::Heartbeat(heartbeat)) = target.setting() else { return Ok(Next::Again) };

        if self.due_in(name, &target).is_zero() {
            let (begun, empty) = (Instant::now(), Notification::of_text(name, String::new()));
            let Some(result) = cluster.token.run_until_cancelled(target.send(&empty)).await else {
                return Ok(Next::Again);
            };
            let pause = if result.is_ok() { heartbeat.every } else { heartbeat.every.min(RETRY) };
            self.next.lock().insert(name.clone(), (target.clone(), begun + pause));
            if let Err(problem) = &result {
                count_failure(cluster, &key, problem, &self.failures);
            }
            record_attempt(cluster, &key, result.err().as_deref()).await;
        }
        Ok(Next::Within(self.due_in(name, &target)))
    }

    fn forget(&self, cluster: &ClusterName) {
        self.next.lock().remove(cluster);
    }
}
