//! Keeps the latest sample of each cluster for all viewers and for Prometheus, and adds samples to the history.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use muster_api::{HealthState, StatusDocument};
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::hosts::names::HostNames;
use muster_types::{ClusterName, NodeName, Phase, ResourceKind, Timestamp};
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use tokio::sync::watch;

use super::history::{self, EXTENSION, Point};
use super::sample::{self, Purpose, Sample};
use super::series::SERIES;
use super::{health_metrics, seconds};
use crate::state_watch::Watched;

/// While somebody is watching, a cluster is measured at this interval, and whenever the state changes.
const VIEWER_INTERVAL: Duration = Duration::from_secs(5);
const PAUSE_MIN: Duration = Duration::from_millis(500);
/// Pauses last this many times as long as measuring, up to `PAUSE_MAX`, so that large clusters do not keep the controller busy.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// Older samples are not shown: measuring fails, and viewers should see why.
const AGE_MAX: Duration = Duration::from_mins(1);

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Monitor {
    pub(super) context: Context,
    state: Watched,
    clusters: Arc<Mutex<BTreeMap<ClusterName, Arc<Samples>>>>,
    observations: Arc<Mutex<BTreeMap<ClusterName, Observation>>>,
}

/// The last measurement for the history.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observation {
    pub(crate) at: Timestamp,
    has_succeeded: bool,
    /// The nodes whose agents should answer and do not, each with the first such measurement.
    pub(crate) silent: BTreeMap<String, Timestamp>,
    /// Whether a run is changing a node.
    pub(crate) is_changing: bool,
}

#[derive(Default)]
struct Samples {
    /// Held while measuring, so that concurrent viewers share one sample.
    measuring: tokio::sync::Mutex<()>,
    latest: Mutex<Option<Latest>>,
    /// The last one in the history.
    recorded: Mutex<Option<Arc<Sample>>>,
}

#[derive(Clone)]
struct Latest {
    sample: Arc<Sample>,
    /// Reports writes to the state since the sample was begun.
    written: watch::Receiver<()>,
}

impl Observation {
    /// `sample` is `None` if the measurement has failed.
    fn update(&mut self, sample: Option<&Sample>) {
        self.has_succeeded = sample.is_some();
        let Some(Sample { at, status, .. }) = sample else {
            self.at = Timestamp::now();
            return;
        };
        let of_nodes = status.conditions.iter().filter(|condition| condition.kind == ResourceKind::Node);
        let states: BTreeMap<&str, HealthState> = of_nodes.map(|it| (it.name.as_str(), it.state)).collect();
        let silent = status.nodes.iter().filter(|node| node.agent.is_none()).map(|node| node.name.as_str());
        let silent = silent.filter(|node| states.get(node).is_some_and(|state| *state >= HealthState::Changing));
        self.silent = silent.map(|node| (node.to_owned(), *self.silent.get(node).unwrap_or(at))).collect();
        self.is_changing = states.values().any(|state| *state == HealthState::Changing);
        self.at = *at;
    }
}

impl Samples {
    fn younger_than(&self, age: Duration) -> Option<Latest> {
        self.latest.lock().clone().filter(|latest| latest.sample.finished.elapsed() < age)
    }
}

impl Monitor {
    pub(super) fn new(context: &Context, state: &Watched) -> Self {
        Self { context: context.clone(), state: state.clone(), clusters: Arc::default(), observations: Arc::default() }
    }

    /// Returns the latest sample at once, unless it is the one of the time `after`: then waits for the next.
    pub(super) async fn overview(
        &self,
        cluster: &ClusterName,
        after: Option<Timestamp>,
    ) -> Result<Arc<Sample>, Failure> {
        let Some(Latest { sample, mut written }) = self.samples(cluster).younger_than(AGE_MAX) else {
            return self.measure(cluster, PAUSE_MIN, Purpose::Viewer).await;
        };
        // A view should not begin with an old state if the current one is quickly known.
        let is_old = written.has_changed().unwrap_or(false) || sample.finished.elapsed() > VIEWER_INTERVAL;
        let is_outdated = after.is_none() && is_old && sample.took < PAUSE_MIN / 2;
        if after == Some(sample.at) {
            let pause = (sample.took * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
            let regular = sample.finished + pause.max(VIEWER_INTERVAL);
            match tokio::time::timeout_at(regular.into(), written.changed()).await {
                // The controller is shutting down.
                Ok(Err(_)) => return Ok(sample),
                _ => tokio::time::sleep_until((sample.finished + pause.min(VIEWER_INTERVAL)).into()).await,
            }
        } else if !is_outdated {
            return Ok(sample);
        }
        self.measure(cluster, sample.finished.elapsed(), Purpose::Viewer).await
    }

    /// Adds the current load of a cluster and its nodes to their history.
    pub(crate) async fn record(&self, cluster: &ClusterName) -> Result<(), Failure> {
        let sample = self.measure(cluster, VIEWER_INTERVAL * 2, Purpose::History).await;
        self.observations.lock().entry(cluster.clone()).or_default().update(sample.as_deref().ok());
        let sample = sample?;
        // Its folder is about to be deleted.
        if self.state.store.cluster(cluster).await?.is_none_or(|record| record.removing) {
            return Ok(());
        }
        let before = self.samples(cluster).recorded.lock().replace(Arc::clone(&sample));
        let folder = self.folder(cluster);
        let writing = tokio::task::spawn_blocking(move || write(&folder, before.as_deref(), &sample));
        Ok(writing.await.map_err(io::Error::from)??)
    }

    pub(crate) fn forget(&self, cluster: &ClusterName) {
        self.clusters.lock().remove(cluster);
        self.observations.lock().remove(cluster);
    }

    pub(crate) fn observation(&self, cluster: &ClusterName) -> Option<Observation> {
        self.observations.lock().get(cluster).cloned()
    }

    /// Whether a failure in the cluster would be noticed here.
    pub(crate) fn is_watching(&self, cluster: &ClusterName) -> bool {
        let latest = self.clusters.lock().get(cluster).and_then(|samples| samples.younger_than(AGE_MAX));
        latest.is_some_and(|latest| !has_other_owner(&latest.sample.status))
            && self.observation(cluster).is_some_and(|last| last.has_succeeded)
            && !self.state.outage.is_under_way()
    }

    fn latest(&self) -> Vec<Latest> {
        self.clusters.lock().values().filter_map(|samples| samples.younger_than(AGE_MAX)).collect()
    }

    /// Also those whose measurement hangs.
    fn unobservable(&self, latest: &[Latest]) -> Vec<ClusterName> {
        let measured: BTreeSet<&ClusterName> = latest.iter().map(|latest| &latest.sample.status.cluster).collect();
        let mut all = self.observations.lock().clone();
        all.retain(|cluster, last| {
            self.state.outage.is_under_way() || !last.has_succeeded || !measured.contains(cluster)
        });
        all.into_keys().collect()
    }

    /// Names nothing, since it needs no authentication.
    pub(super) fn health(&self) -> Result<String, String> {
        if self.state.outage.is_under_way() {
            return Err("failed: the database cannot be used\n".to_owned());
        }
        let latest = self.latest();
        let is_out_of_reach = |Latest { sample, .. }: &Latest| {
            let nodes = &sample.status.nodes;
            let is_silent =
                nodes.iter().all(|node| node.agent.is_none()) && nodes.iter().any(|node| node.phase == Phase::Failed);
            is_silent || has_other_owner(&sample.status)
        };
        if latest.iter().any(is_out_of_reach) || !self.unobservable(&latest).is_empty() {
            return Ok("warning: a cluster cannot be observed, or has another owner\n".to_owned());
        }
        Ok("ok\n".to_owned())
    }

    /// The node of this name, or else the one on this host.
    pub(super) async fn node_called(&self, cluster: &ClusterName, name: &NodeName) -> Result<NodeName, Failure> {
        let reading = self.state.store.cluster(cluster).await?.map(|record| record.reading).unwrap_or_default();
        let records = self.state.store.nodes(cluster).await?;
        // Programs take the name from the list of nodes.
        if records.iter().any(|record| record.name == *name) {
            return Ok(name.clone());
        }
        let node = HostNames::of(&[&reading]).node(name.as_str(), std::iter::empty())?;
        Ok(node.parse().unwrap_or_else(|_| name.clone()))
    }

    /// The history is in the cluster's folder, and so is removed with the cluster.
    pub(super) fn folder(&self, cluster: &ClusterName) -> PathBuf {
        self.context.paths.cluster(cluster).join("history")
    }

    fn samples(&self, cluster: &ClusterName) -> Arc<Samples> {
        let mut clusters = self.clusters.lock();
        // Viewers may have asked for a cluster while it was removed.
        clusters.retain(|_, samples| Arc::strong_count(samples) > 1 || samples.younger_than(AGE_MAX).is_some());
        Arc::clone(clusters.entry(cluster.clone()).or_default())
    }

    /// Takes a sample, unless there is one that is younger than `age`.
    async fn measure(&self, cluster: &ClusterName, age: Duration, purpose: Purpose) -> Result<Arc<Sample>, Failure> {
        let samples = self.samples(cluster);
        let _measuring = samples.measuring.lock().await;
        if let Some(latest) = samples.younger_than(age) {
            return Ok(latest.sample);
        }
        let mut written = self.state.written.clone();
        written.mark_unchanged();
        let last = samples.younger_than(AGE_MAX).map(|latest| latest.sample);
        let sample = Arc::new(Box::pin(sample::take(&self.context, cluster, last.as_deref(), purpose)).await?);
        *samples.latest.lock() = Some(Latest { sample: Arc::clone(&sample), written });
        Ok(sample)
    }
}

fn has_other_owner(status: &StatusDocument) -> bool {
    status.conditions.iter().any(|it| it.key() == (ResourceKind::File, "owner"))
}

/// The history file of a node, or of the whole cluster.
pub(super) fn file(folder: &Path, node: Option<&NodeName>) -> PathBuf {
    folder.join(node.map_or_else(|| format!("cluster.{EXTENSION}"), |node| format!("node-{node}.{EXTENSION}")))
}

/// Also deletes the files of nodes that no longer exist.
fn write(folder: &Path, before: Option<&Sample>, sample: &Sample) -> io::Result<()> {
    if !folder.exists() {
        fs_err::create_dir(folder)?;
    }
    // Rates cover the whole time since the last point, whatever was measured for viewers in between.
    let loads = sample::loads(before.map(|before| &before.readings), &sample.readings);
    let at_s = seconds(sample.at);
    let mut current = BTreeSet::new();
    let mut record = |node, values: [Option<f32>; SERIES.len()]| {
        current.insert(file(folder, node));
        history::record(&file(folder, node), Point { at_s, values: values.map(|value| value.unwrap_or(f32::NAN)) })
    };
    let nodes = &sample.status.nodes;
    for node in nodes {
        record(Some(&node.name), SERIES.map(|series| (series.value)(node, loads.get(&node.name))))?;
    }
    let totals = SERIES.map(|series| {
        nodes.iter().filter_map(|node| (series.value)(node, loads.get(&node.name))).reduce(series.combine)
    });
    record(None, totals)?;
    let files = fs_err::read_dir(folder)?.flatten().map(|entry| entry.path());
    files.filter(|path| !current.contains(path)).try_for_each(fs_err::remove_file)
}

impl Collector for Monitor {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let all = self.latest();
        let unobservable = self.unobservable(&all);
        let statuses = all.iter().map(|latest| (&latest.sample.status.cluster, Some(&latest.sample.status)));
        let statuses: BTreeMap<_, _> = statuses.chain(unobservable.iter().map(|cluster| (cluster, None))).collect();
        health_metrics::encode(&mut encoder, &Vec::from_iter(statuses), &self.state.outage)?;
        for series in SERIES {
            let name = format!("node_{}", series.name);
            let mut family = encoder.encode_descriptor(&name, series.help, None, MetricType::Gauge)?;
            for Latest { sample, .. } in &all {
                // A surplus machine is listed under the name of its node, but labels must be unique.
                for node in sample.status.nodes.iter().filter(|node| node.agent.is_some() || node.peers.is_some()) {
                    let Some(value) = (series.value)(node, sample.load.get(&node.name)) else { continue };
                    let labels = [("cluster", sample.status.cluster.as_str()), ("node", node.name.as_str())];
                    family.encode_family(&labels)?.encode_gauge(&f64::from(value))?;
                }
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Monitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Monitor")
    }
}
