//! Sends a message about each failure and its end to the targets in a cluster's file, in order and at least once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures_util::future::join_all;
use muster_api::{EVENT_VERSION, Event};
use muster_app::error::Failure;
use muster_cluster::resources::notify::stored::{self, OUTBOX};
use muster_cluster::state::health_record::Recorder;
use muster_server::Next;
use muster_types::{ClusterName, RunId, Timestamp};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;

use super::ClusterReconciler;
use super::cluster_pass::ClusterPass;
use crate::monitoring::Monitor;
use crate::notify::incidents::Seen;
use crate::notify::notification::Notification;
use crate::notify::outbox::{Failures, Message, Outbox, Recipients};
use crate::notify::target::{SendError, Target};

const INTERVAL: Duration = Duration::from_secs(5);
/// An attempt that is cancelled may still arrive, and then arrives twice. So it gets this time to finish.
const GRACE: Duration = Duration::from_secs(5);

pub(super) struct Messages {
    monitor: Monitor,
    failures: Counter,
    started_at: Timestamp,
    /// These count rather than their stored copies, so that a full disk repeats no message.
    clusters: Mutex<BTreeMap<ClusterName, Arc<Mutex<Progress>>>>,
}

struct Progress {
    /// Tells the cluster from an earlier one with its name.
    created_at: Timestamp,
    outbox: Outbox,
    stored: Outbox,
    /// Those of the last pass. A target that changes gets its next attempt at once.
    targets: Vec<(String, Target)>,
    /// Keyed by target and recipient.
    failures: BTreeMap<(String, String), Failures>,
}

#[async_trait]
impl ClusterReconciler for Messages {
    fn name(&self) -> &'static str {
        "notify"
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
        let (context, name) = (&cluster.clusters.context, &cluster.record.name);
        let mut targets = Target::of_cluster(name, context)?;
        targets.retain(|(_, target)| !target.is_heartbeat());
        if targets.is_empty() {
            let was_known = self.clusters.lock().remove(name).is_some();
            if was_known {
                context.documents_of(name).remove(OUTBOX)?;
            }
            return Ok(Next::Again);
        }

        let progress = self.progress(cluster)?;
        let events = self.changes(cluster, &progress).await?;
        progress.lock().begin(&targets, events);
        save(cluster, &progress).await;
        join_all(targets.iter().map(|(name, target)| self.deliver(cluster, &progress, name, target))).await;
        Ok(Next::Again)
    }

    fn forget(&self, cluster: &ClusterName) {
        self.clusters.lock().remove(cluster);
    }
}

impl Messages {
    pub(super) fn new(monitor: Monitor, failures: Counter) -> Self {
        Self { monitor, failures, started_at: Timestamp::now(), clusters: Mutex::default() }
    }

    /// Whether a message about the cluster has reached nobody for too long.
    pub(super) fn cannot_send(&self, cluster: &ClusterName) -> bool {
        self.clusters.lock().get(cluster).is_some_and(|progress| progress.lock().outbox.is_stuck(Timestamp::now()))
    }

    fn progress(&self, cluster: &ClusterPass<'_>) -> Result<Arc<Mutex<Progress>>, Failure> {
        let (name, created_at) = (&cluster.record.name, cluster.record.created_at);
        let known = self.clusters.lock().get(name).cloned();
        if let Some(known) = known.filter(|known| known.lock().created_at == created_at) {
            return Ok(known);
        }
        let documents = cluster.clusters.context.documents_of(name);
        // If it cannot be parsed, the problems that still exist are reported again.
        let outbox: Outbox = documents.get(OUTBOX)?.and_then(|found| documents.parse(&found).ok()).unwrap_or_default();
        let progress =
            Progress { created_at, stored: outbox.clone(), outbox, targets: Vec::new(), failures: BTreeMap::new() };
        let progress = Arc::new(Mutex::new(progress));
        self.clusters.lock().insert(name.clone(), Arc::clone(&progress));
        Ok(progress)
    }

    async fn changes(&self, cluster: &ClusterPass<'_>, progress: &Mutex<Progress>) -> Result<Vec<Event>, Failure> {
        let Some(observation) = self.monitor.observation(&cluster.record.name) else { return Ok(Vec::new()) };
        let recorder = Recorder::begin(&*cluster.clusters.state.store, &cluster.record).await?;
        // Without a record, nothing is known to have ended.
        if recorder.previous().is_empty() {
            return Ok(Vec::new());
        }
        let changes = progress.lock().outbox.incidents.advance(Seen {
            at: observation.at,
            conditions: recorder.previous(),
            silent: &observation.silent,
            is_changing: observation.is_changing,
            watched_since: self.started_at,
        });
        let event = |body| Event { v: EVENT_VERSION, at: observation.at, run: RunId::new("health"), body };
        Ok(changes.into_iter().map(event).collect())
    }

    /// Sends all that is due. Recipients follow each other, since mail servers limit the connections of a client.
    async fn deliver(&self, cluster: &ClusterPass<'_>, progress: &Mutex<Progress>, name: &str, target: &Target) {
        for recipient in target.recipients() {
            while !cluster.token.is_cancelled() {
                let Some(message) = progress.lock().next(name, recipient) else { break };
                let notification = Notification::of_causes(&cluster.record.name, &message.events, message.omitted);
                let deadline = async {
                    cluster.token.cancelled().await;
                    tokio::time::sleep(GRACE).await;
                };
                let result = tokio::select! {
                    // The message stays in the outbox.
                    result = target.send_to(recipient, &notification) => result,
                    // It only waits.
                    () = deadline => return,
                };
                if let Err(error) = &result {
                    count_failure(cluster, name, &error.problem, &self.failures);
                }
                let problem = progress.lock().finish(name, recipient, &message, result);
                save(cluster, progress).await;
                record_attempt(cluster, name, problem.as_deref()).await;
            }
        }
    }
}

/// Makes it known to the log and the metrics.
pub(super) fn count_failure(cluster: &ClusterPass<'_>, target: &str, problem: &str, failures: &Counter) {
    failures.inc();
    tracing::warn!(cluster = %cluster.record.name, "{target} has failed: {problem}");
}

/// Makes the result known to `status`.
pub(super) async fn record_attempt(cluster: &ClusterPass<'_>, target: &str, problem: Option<&str>) {
    let name = &cluster.record.name;
    if exists(cluster).await
        && let Err(error) = stored::record_attempt(&cluster.clusters.context.documents_of(name), target, problem)
    {
        tracing::warn!(cluster = %name, "cannot record the result of {target}: {}", muster_stdx::chain(&error));
    }
}

/// Messages are sent even if this fails.
async fn save(cluster: &ClusterPass<'_>, progress: &Mutex<Progress>) {
    let is_stored = progress.lock().is_stored();
    if is_stored || !exists(cluster).await {
        return;
    }
    let (name, mut progress) = (&cluster.record.name, progress.lock());
    match cluster.clusters.context.documents_of(name).put_json(OUTBOX, &progress.outbox) {
        Ok(()) => progress.stored = progress.outbox.clone(),
        Err(error) => tracing::warn!(cluster = %name, "cannot store the messages: {}", muster_stdx::chain(&error)),
    }
}

/// A cluster that was removed during an attempt must get no new documents.
async fn exists(cluster: &ClusterPass<'_>) -> bool {
    let record = cluster.clusters.state.store.cluster(&cluster.record.name).await;
    record.ok().flatten().is_some_and(|record| !record.removing)
}

impl Progress {
    fn is_stored(&self) -> bool {
        self.outbox == self.stored
    }

    fn begin(&mut self, targets: &[(String, Target)], events: Vec<Event>) {
        let is_unchanged = |name: &str| self.targets.iter().any(|former| former.0 == name && targets.contains(former));
        self.failures.retain(|(name, _), _| is_unchanged(name));
        self.targets = targets.to_vec();
        self.outbox.add(events, &recipients(targets));
        self.outbox.tidy(&recipients(targets));
    }

    fn next(&self, target: &str, recipient: &str) -> Option<Message> {
        let failures = self.failures.get(&(target.to_owned(), recipient.to_owned()));
        self.outbox.next(target, recipient, failures, Instant::now()).cloned()
    }

    /// Records an attempt, and returns the problems of all recipients of the target.
    fn finish(
        &mut self,
        target: &str,
        recipient: &str,
        message: &Message,
        result: Result<(), SendError>,
    ) -> Option<String> {
        let (key, now) = ((target.to_owned(), recipient.to_owned()), Instant::now());
        if let Err(error) = result {
            self.failures.entry(key).or_insert_with(|| Failures::new(now)).add(message, error, now);
        } else {
            self.failures.remove(&key);
            self.outbox.accept(target, recipient, message);
            self.outbox.tidy(&recipients(&self.targets));
        }
        let failing = self.failures.iter().filter(|((name, _), _)| name == target);
        let problems: Vec<&str> = failing.map(|(_, failures)| failures.problem.as_str()).collect();
        (!problems.is_empty()).then(|| problems.join("; "))
    }
}

fn recipients(targets: &[(String, Target)]) -> Recipients<'_> {
    targets.iter().map(|(name, target)| (name.as_str(), target.recipients())).collect()
}
