//! Reports that this controller cannot write to the database, without using it. Runs also on a standby, and before the start.

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use muster_api::{Condition, EVENT_VERSION, Event, EventBody, HealthState};
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::state::rollback::switchover;
use muster_cluster::store::backend;
use muster_stdx::{OnError, Supervisor};
use muster_store::{Store, StoreError};
use muster_types::{OneLine, ResourceKind, RunId, Timestamp};
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::notify::notification::Notification;
use crate::notify::target::Target;

const INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL_OF_FILES: Duration = Duration::from_secs(15);
/// For failed notifications, and for asking the other hosts of the database whether one was promoted.
const RETRY: Duration = Duration::from_secs(5);
/// How often the targets of the cluster files are read, to have them when the database fails.
const TARGETS_INTERVAL: Duration = Duration::from_secs(10);
const UNSENT_MAX: usize = 100;
/// Exists in the state folder during an outage, so that its end is notified also after a restart.
const MARK: &str = "database-outage";

/// Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Outage(Arc<AtomicBool>);

struct Watch {
    context: Context,
    outage: Outage,
    store: Option<Arc<dyn Store>>,
    supervisor: Supervisor,
    /// One entry for each recipient, with the queue of its task, which ends when this is dropped.
    targets: Vec<(Target, mpsc::Sender<Condition>)>,
    targets_read: Option<Instant>,
    mark: PathBuf,
}

impl Outage {
    pub(crate) fn watch(supervisor: &Supervisor, targets: Vec<Target>, context: &Context) -> Self {
        let outage = Self::default();
        let mut watch = Watch {
            context: context.clone(),
            outage: outage.clone(),
            store: None,
            supervisor: supervisor.clone(),
            targets: Vec::new(),
            targets_read: None,
            mark: context.paths.state.join(MARK),
        };
        watch.add_targets(targets);
        supervisor.spawn("heartbeat of the database", OnError::Log, watch.run());
        supervisor.spawn("promotions of the database", OnError::Log, follow_promotions(context.clone()));
        outage
    }

    pub(crate) fn is_under_way(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

pub(crate) fn condition(state: HealthState, cause: &str) -> Condition {
    Condition::new(ResourceKind::File, "database", state, cause)
}

impl Watch {
    async fn run(mut self) -> Result<(), Infallible> {
        let host = nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned();
        let mut has_failed = false;
        loop {
            let is_file = self.store.is_some() && !backend::is_marked(&self.context.paths);
            sleep(if is_file && !has_failed { INTERVAL_OF_FILES } else { INTERVAL }).await;
            let problem = self.write().await.err().map(|failure| failure.message());
            if problem.is_none() && self.targets_read.is_none_or(|at| at.elapsed() >= TARGETS_INTERVAL) {
                // After an error, those that were read before remain.
                self.read_targets().await.ok();
            }

            // One failure may be that of a single connection.
            match (std::mem::replace(&mut has_failed, problem.is_some()), problem) {
                (true, Some(problem)) if !self.outage.is_under_way() => {
                    fs_err::write(&self.mark, "").ok();
                    let cause = format!("the controller on {host} repairs and reports nothing: {problem}");
                    self.announce(&condition(HealthState::Failed, &cause).with_remedy("run `muster doctor` there"));
                }
                (_, None) if fs_err::remove_file(&self.mark).is_ok() || self.outage.is_under_way() => {
                    self.announce(&condition(
                        HealthState::Healthy,
                        &format!("the controller on {host} can use it again"),
                    ));
                }
                _ => {}
            }
        }
    }

    async fn write(&mut self) -> Result<(), Failure> {
        let store = self.store.clone().map_or_else(|| self.context.store(), Ok)?;
        self.store = Some(Arc::clone(&store));
        if self.context.shared()?.is_some() {
            return switchover::heartbeat(&*store, &self.context).await;
        }
        // There is no such document, but each commit writes its revision.
        Ok(self.context.documents().remove(MARK)?)
    }

    async fn read_targets(&mut self) -> Result<(), Failure> {
        let Some(store) = self.store.clone() else { return Ok(()) };
        let mut found = Vec::new();
        for cluster in store.clusters().await? {
            found.extend(Target::of_cluster(&cluster.name, &self.context)?.into_iter().map(|(_, target)| target));
        }
        found.retain(|target| !target.is_heartbeat());
        self.targets.retain(|(target, _)| target.setting().is_none() || found.contains(target));
        self.add_targets(found);
        self.targets_read = Some(Instant::now());
        Ok(())
    }

    /// A target that several clusters have gets each message once.
    fn add_targets(&mut self, targets: Vec<Target>) {
        for target in targets {
            if self.targets.iter().any(|(known, _)| *known == target) {
                continue;
            }
            for recipient in target.recipients() {
                let (sender, unsent) = mpsc::channel(UNSENT_MAX);
                let delivery = deliver(target.clone(), recipient.to_owned(), unsent);
                self.supervisor.spawn("notifications of outages", OnError::Log, delivery);
                self.targets.push((target.clone(), sender));
            }
        }
    }

    fn announce(&self, condition: &Condition) {
        tracing::warn!("{condition}");
        self.outage.0.store(condition.needs_attention(), Ordering::Relaxed);
        for (_, queue) in &self.targets {
            // A target that has failed for so long gets the older ones.
            queue.try_send(condition.clone()).ok();
        }
    }
}

async fn follow_promotions(context: Context) -> Result<(), StoreError> {
    loop {
        sleep(RETRY).await;
        // The heartbeat reports errors.
        match context.shared() {
            Ok(Some(server)) => drop(server.follow_promotion()),
            Ok(None) => return Ok(()),
            Err(_) => {}
        }
    }
}

async fn deliver(target: Target, recipient: String, mut unsent: mpsc::Receiver<Condition>) -> Result<(), Infallible> {
    while let Some(condition) = unsent.recv().await {
        let text = OneLine(&condition.to_string()).to_string();
        let previous = Some(if condition.needs_attention() { HealthState::Healthy } else { HealthState::Failed });
        let body = EventBody::Health { condition, previous };
        let events = &[Event { v: EVENT_VERSION, at: Timestamp::now(), run: RunId::new("health"), body }];
        let notification = Notification { version: EVENT_VERSION, cluster: "", text, events, omitted: 0 };
        while let Err(error) = target.send_to(&recipient, &notification).await {
            tracing::warn!("{} has failed: {}", target.name(), error.problem);
            if error.is_refused || unsent.is_closed() {
                break;
            }
            sleep(RETRY).await;
        }
    }
    Ok(())
}
