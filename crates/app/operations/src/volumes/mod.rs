//! Lists and changes the volumes of nodes.

mod change;

use async_trait::async_trait;
use futures_util::{StreamExt as _, stream};
use muster_app::code::ErrorCode;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::open::Opened;
use muster_engine::{AgentLinks as _, Engine, EngineError, VolumeError, VolumeNode, VolumeProgress};
use muster_stdx::chain;
use muster_store::NodeRecord;
use muster_types::{ClusterName, NodeName, fold};
use muster_volume::{Report, Volume};
use schemars::JsonSchema;
use serde::Serialize;

pub use change::{Change, ChangeRequest, NewDisk, change};

const QUERIES_MAX: usize = 32;

/// Volumes as they are now.
#[derive(Debug, Serialize, JsonSchema)]
pub struct VolumeList {
    pub version: Version,
    pub volumes: Vec<Listed>,
    /// What the command has done, or with `--dry-run` would do.
    pub steps: Vec<String>,
    /// Nodes whose volumes are unknown.
    pub unreachable: Vec<NodeName>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct Listed {
    pub name: String,
    pub node: NodeName,
    pub state: State,
    pub size_bytes: u64,
    /// Known while it is mounted.
    pub used_bytes: Option<u64>,
    /// Space on its disks into which it can grow.
    pub unallocated_bytes: u64,
    pub mount: Option<String>,
    pub disks: Vec<ListedDisk>,
}

#[derive(Debug, Clone, Copy, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Mounted,
    Unmounted,
    /// A shrink is running or was interrupted.
    Shrinking,
    /// A disk or the logical volume is missing.
    Incomplete,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct ListedDisk {
    pub device: String,
    /// Its name at the provider, if that has added it.
    pub name: Option<String>,
    pub size_bytes: u64,
}

documents! {
    pub const DOCUMENTS:
    "volume-ls" | "volume-create" | "volume-attach" | "volume-mount" | "volume-grow" | "volume-shrink" | "volume-rm" => VolumeList,
}

/// Reports each step when it begins.
struct StepReporter<'a> {
    context: &'a Context,
    /// The holder of this cluster's lease, if something is changed.
    lease: Option<(&'a Engine, &'a ClusterName)>,
}

#[async_trait]
impl VolumeProgress for StepReporter<'_> {
    async fn step(&self, volume: &str, step: &str) -> Result<(), EngineError> {
        if let Some((engine, cluster)) = self.lease {
            engine.lease(cluster).await?;
        }
        self.context.reporter.notice(&format!("volume {volume}: {step}"));
        Ok(())
    }

    async fn detail(&self, line: &str) {
        self.context.reporter.notice(&format!("  {line}"));
    }
}

/// The nodes that have a machine.
async fn nodes<'a>(
    opened: &'a Opened,
    steps: &'a StepReporter<'_>,
) -> Result<Vec<(NodeRecord, VolumeNode<'a>)>, Failure> {
    let links = opened.links()?;
    let reach = |record: NodeRecord| {
        let link = links.node(&record.name, *record.addresses.first()?);
        let node = VolumeNode::new(link, &opened.providers, record.machine.as_ref()?, steps);
        Some((record, node))
    };
    Ok(opened.nodes().await?.into_iter().filter_map(reach).collect())
}

/// In the order of the nodes.
async fn reports(nodes: &[(NodeRecord, VolumeNode<'_>)]) -> Vec<Result<Report, VolumeError>> {
    stream::iter(nodes).map(|(_, node)| node.observe(&[])).buffered(QUERIES_MAX).collect().await
}

pub async fn list(context: &Context) -> Result<VolumeList, Failure> {
    let opened = context.open(None).await?;
    let steps = StepReporter { context, lease: None };
    let nodes = nodes(&opened, &steps).await?;
    let mut list = VolumeList::new(Vec::new(), Vec::new());
    for ((record, _), report) in nodes.iter().zip(reports(&nodes).await) {
        match report {
            Ok(report) => {
                list.volumes.extend(report.volumes().iter().map(|volume| Listed::new(&record.name, volume)));
            }
            Err(error) => {
                context.reporter.notice(&format!("the volumes of {} are unknown: {}", record.name, chain(&error)));
                list.unreachable.push(record.name.clone());
            }
        }
    }
    Ok(list)
}

impl VolumeList {
    /// Why the list is not complete.
    pub fn failure(&self) -> Option<Failure> {
        if self.unreachable.is_empty() {
            return None;
        }
        let message = format!("the volumes of {} are unknown", fold(&self.unreachable));
        Some(
            Failure::new(message, "`muster status` shows why", ExitStatus::PARTLY).because(ErrorCode::NodesUnreachable),
        )
    }

    fn new(volumes: Vec<Listed>, steps: Vec<String>) -> Self {
        Self { version: VERSION, volumes, steps, unreachable: Vec::new() }
    }
}

impl Listed {
    fn new(node: &NodeName, volume: &Volume) -> Self {
        let logical = volume.logical.first();
        let mount = logical.and_then(|logical| logical.mounts.first().cloned());
        let state = match &mount {
            _ if logical.is_none() || volume.disks.iter().any(|disk| disk.is_missing) => State::Incomplete,
            _ if volume.is_shrinking() => State::Shrinking,
            Some(_) => State::Mounted,
            None => State::Unmounted,
        };
        let disks = volume.disks.iter();
        Self {
            name: volume.name.clone(),
            node: node.clone(),
            state,
            size_bytes: logical.map_or(0, |logical| logical.size),
            used_bytes: logical.and_then(|logical| logical.used),
            unallocated_bytes: volume.free(),
            mount,
            disks: disks
                .map(|disk| ListedDisk { device: disk.device.clone(), name: disk.added.clone(), size_bytes: disk.size })
                .collect(),
        }
    }
}
