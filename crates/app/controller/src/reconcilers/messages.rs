//! Sends a message about each failure and its end to the targets in a cluster's file, in order and at least once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures_util::future::join_all;
use muster_api::{EVENT_VERSION, Event};
use muster_app::error::Failure;
use muster_cluster::resources::notify::stored::{self, OUTBOX};
use muster_cluster::state::health_record::Recorder;
use muster_server::Next;
use muster_stdx::Backoff;
use muster_types::{ClusterName, RunId, Timestamp};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use serde::{Deserialize, Serialize};

use super::ClusterReconciler;
use super::cluster_pass::ClusterPass;
use crate::monitoring::Monitor;
use crate::notify::incidents::{Incidents, Seen};
use crate::notify::notification::{EVENTS_MAX, Notification};
use crate::notify::target::{SendError, Target};

const INTERVAL: Duration = Duration::from_secs(5);
const RETRY_FIRST: Duration = Duration::from_secs(5);
const RETRY_LONGEST: Duration = Duration::from_mins(1);
/// An attempt that is cancelled may still arrive, and then arrives twice. So it gets this time to finish.
const GRACE: Duration = Duration::from_secs(5);
/// Beyond this, the oldest messages are dropped.
const UNSENT_MAX: usize = 100;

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
    /// Keyed by the names of failing targets.
    retries: BTreeMap<String, Retry>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Outbox {
    incidents: Incidents,
    /// The oldest first.
    unsent: Vec<Message>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Message {
    events: Vec<Event>,
    omitted: usize,
    /// The names of those that do not have it yet.
    targets: BTreeSet<String>,
}

struct Retry {
    due: Instant,
    backoff: Backoff,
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
        progress.lock().outbox.add(events, &targets.iter().map(|(name, _)| name.clone()).collect());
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

    fn progress(&self, cluster: &ClusterPass<'_>) -> Result<Arc<Mutex<Progress>>, Failure> {
        let (name, created_at) = (&cluster.record.name, cluster.record.created_at);
        let known = self.clusters.lock().get(name).cloned();
        if let Some(known) = known.filter(|known| known.lock().created_at == created_at) {
            return Ok(known);
        }
        let documents = cluster.clusters.context.documents_of(name);
        // If it cannot be parsed, the problems that still exist are reported again.
        let outbox: Outbox = documents.get(OUTBOX)?.and_then(|found| documents.parse(&found).ok()).unwrap_or_default();
        let progress = Progress { created_at, stored: outbox.clone(), outbox, retries: BTreeMap::new() };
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

    /// Sends what the target lacks, up to its first failure.
    async fn deliver(&self, cluster: &ClusterPass<'_>, progress: &Mutex<Progress>, name: &str, target: &Target) {
        while !cluster.token.is_cancelled() {
            let Some(message) = progress.lock().next(name) else { return };
            let notification = Notification::of_causes(&cluster.record.name, &message.events, message.omitted);
            let deadline = async {
                cluster.token.cancelled().await;
                tokio::time::sleep(GRACE).await;
            };
            let result = tokio::select! {
                // The message stays in the outbox.
                result = target.send(&notification) => result,
                // It only waits.
                () = deadline => return,
            };
            progress.lock().finish(name, result.as_ref().err());
            save(cluster, progress).await;
            report_attempt(cluster, name, result, &self.failures).await;
        }
    }
}

/// Makes the result known to the log, the metrics and `status`.
pub(super) async fn report_attempt(
    cluster: &ClusterPass<'_>,
    target: &str,
    result: Result<(), SendError>,
    failures: &Counter,
) {
    let name = &cluster.record.name;
    let problem = result.err().map(|error| error.problem);
    if let Some(problem) = &problem {
        failures.inc();
        tracing::warn!(cluster = %name, "{target} has failed: {problem}");
    }
    if exists(cluster).await
        && let Err(error) =
            stored::record_attempt(&cluster.clusters.context.documents_of(name), target, problem.as_deref())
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

    fn next(&self, target: &str) -> Option<Message> {
        let is_due = self.retries.get(target).is_none_or(|retry| retry.due <= Instant::now());
        self.outbox.unsent.iter().find(|message| is_due && message.targets.contains(target)).cloned()
    }

    /// Records the attempt to send the message that `next` has returned.
    fn finish(&mut self, target: &str, error: Option<&SendError>) {
        if error.is_some_and(|error| !error.is_partly_sent) {
            let first = || Retry { due: Instant::now(), backoff: Backoff::new(RETRY_FIRST, RETRY_LONGEST) };
            let retry = self.retries.entry(target.to_owned()).or_insert_with(first);
            retry.due = Instant::now() + retry.backoff.pause();
            return;
        }
        self.retries.remove(target);
        if let Some(message) = self.outbox.unsent.iter_mut().find(|message| message.targets.contains(target)) {
            message.targets.remove(target);
        }
        self.outbox.unsent.retain(|message| !message.targets.is_empty());
    }
}

impl Outbox {
    /// Adds a message unless there are no events, and forgets the targets that have left the file.
    fn add(&mut self, mut events: Vec<Event>, targets: &BTreeSet<String>) {
        if !events.is_empty() {
            let omitted = events.len().saturating_sub(EVENTS_MAX);
            events.truncate(EVENTS_MAX);
            self.unsent.push(Message { events, omitted, targets: targets.clone() });
        }
        for message in &mut self.unsent {
            message.targets.retain(|name| targets.contains(name));
        }
        self.unsent.retain(|message| !message.targets.is_empty());
        self.unsent.drain(..self.unsent.len().saturating_sub(UNSENT_MAX));
    }
}
