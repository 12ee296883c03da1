//! Reads the store's records and the provider's list of machines, which takes precedence.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
pub use muster_compile::GROUP_TAG;
use muster_plan::{Assignment, MachineState as Planned, Observed, Recorded};
use muster_provider::{Machine, MachineState, Status, Tags};
use muster_stdx::{Backoff, chain};
use muster_store::{ClusterRecord, Drained, Intent, IntentAction, NodeRecord, Reading};
use muster_types::{ClusterName, GroupName, MachineId, NodeName, Phase};
use sha2::{Digest as _, Sha256};

use crate::EngineError;
use crate::config::EngineConfig;
pub use crate::providers::node_tag::NODE_TAG;
pub(crate) use crate::providers::node_tag::node_of;
use crate::providers::{Providers, SelectedProvider};
use crate::stored::{self, Applied};

/// The ownership tag; its value is the cluster record's `owner_tag`.
pub const CLUSTER_TAG: &str = "muster.cluster";

/// The volumes of a node that are known by name. Without a record of them, they are those of its configuration.
pub fn volumes_of(record: &NodeRecord) -> BTreeMap<String, muster_types::VolumeIdentity> {
    known_volumes(record).unwrap_or_default()
}

/// True also if that is unknown.
pub(crate) fn has_volumes(record: &NodeRecord) -> bool {
    known_volumes(record).is_none_or(|volumes| !volumes.is_empty())
}

fn known_volumes(record: &NodeRecord) -> Option<BTreeMap<String, muster_types::VolumeIdentity>> {
    record.data.volumes.clone().or_else(|| match stored::applied(record) {
        Applied::Nothing => Some(BTreeMap::new()),
        Applied::Unreadable => None,
        Applied::Known(document) => {
            Some(muster_volume::configured(document.files().map(|file| file.content.as_slice()), &record.name))
        }
    })
}

/// The hosts that the nodes are on now. A cluster records the hosts of its file when a run begins, so after a failed or
/// limited run, a node may still be on a host that the file has dropped. The provider knows those.
pub fn current_hosts(cluster: Option<&ClusterRecord>, providers: &Providers) -> Reading {
    let mut reading = cluster.map(|cluster| cluster.reading.clone()).unwrap_or_default();
    let recorded = providers.existing_hosts().and_then(|hosts| hosts.recorded().ok()).unwrap_or_default();
    for (address, node) in recorded {
        let Some(node) = node else { continue };
        let is_there =
            |place: &String| place.strip_prefix(&address).is_some_and(|rest| rest.is_empty() || rest.starts_with(':'));
        if !reading.hosts.get(&node).is_some_and(is_there) {
            reading.host_names.remove(&node);
            reading.hosts.insert(node, address);
        }
    }
    reading
}

/// The hash of the machine's definition, so that a lost state can be rebuilt completely.
pub(crate) const MADE_FROM_TAG: &str = "muster.made-from";

/// How many times machines are listed if a recorded one is missing, since lists may lag behind.
const MISSING_MACHINE_LISTS: u32 = 3;

pub(crate) struct Observation {
    pub(crate) name: ClusterName,
    pub(crate) cluster: Option<ClusterRecord>,
    pub(crate) owner_tag: String,
    pub(crate) records: BTreeMap<NodeName, NodeRecord>,
    pub(crate) machines: BTreeMap<MachineId, Machine>,
    pub(crate) intents: Vec<Intent>,
    pub(crate) assignment: Assignment,
    /// What the surveys of recipes have decided for this plan. Nodes without an entry have their recorded values.
    pub(crate) surveyed: BTreeMap<NodeName, BTreeMap<String, String>>,
}

/// The value of a cluster's ownership tag. It is derived from the CA, which exists as long as the cluster, so that machines
/// can be recognised after the store was lost.
pub fn owner_tag(cluster: &ClusterName, ca_pem: &str) -> String {
    format!("{cluster}-{}", hex::encode(&Sha256::digest(ca_pem.trim())[..8]))
}

/// What is known although some providers do not answer. Their machines count as they were recorded.
pub(crate) struct Available {
    pub(crate) observation: Observation,
    /// Why these providers could not list their machines.
    pub(crate) silent: BTreeMap<String, EngineError>,
    is_any: bool,
}

/// Reads the records and lists the machines, a few times if a recorded machine is missing.
pub(crate) async fn observe(config: &EngineConfig, name: &ClusterName) -> Result<Observation, EngineError> {
    observe_available(config, name).await?.complete()
}

/// The same, as far as the providers answer.
pub(crate) async fn observe_available(config: &EngineConfig, name: &ClusterName) -> Result<Available, EngineError> {
    let store = &config.store;
    let cluster = store.cluster(name).await.map_err(EngineError::store("read the cluster"))?;
    let nodes = store.nodes(name).await.map_err(EngineError::store("read the cluster's nodes"))?;
    let intents = store.open_intents(name).await.map_err(EngineError::store("read open intents"))?;
    if let Some(record) = &cluster {
        check_open(record, &config.providers)?;
    }
    let owner_tag = cluster.as_ref().map_or_else(|| owner_tag(name, &config.first_ca_pem), |c| c.owner_tag.clone());
    let expected = expected(&nodes, &intents);
    let lists = config.providers.each().map(async |provider: SelectedProvider| {
        let listed = list_with(config, &provider, &owner_tag, &expected).await;
        (provider.name().to_owned(), listed)
    });
    let (mut machines, mut silent, mut is_any) = (BTreeMap::new(), BTreeMap::new(), false);
    for (provider, listed) in join_all(lists).await {
        match listed {
            Ok(listed) => {
                is_any = true;
                machines.extend(listed);
            }
            Err(error) => {
                let is_there = |id: &MachineId| config.providers.of(id).name() == provider;
                let recorded = nodes.iter().filter_map(|node| as_recorded(node, &error));
                machines
                    .extend(recorded.filter(|machine| is_there(&machine.id)).map(|found| (found.id.clone(), found)));
                silent.insert(provider, error);
            }
        }
    }
    let records: BTreeMap<NodeName, NodeRecord> = nodes.into_iter().map(|node| (node.name.clone(), node)).collect();
    let (name, assignment) = (name.clone(), Assignment::default());
    let mut observation =
        Observation { name, cluster, owner_tag, records, machines, intents, assignment, surveyed: BTreeMap::new() };
    observation.assignment = muster_plan::assign(&observation.observed(), &observation.recorded());
    Ok(Available { observation, silent, is_any })
}

/// Another command may have added a provider to the cluster since this one has opened it.
fn check_open(record: &ClusterRecord, providers: &Providers) -> Result<(), EngineError> {
    if record.provider != providers.name() {
        return Err(EngineError::ProviderNotOpen { provider: record.provider.clone() });
    }
    record.providers().try_for_each(|provider| providers.named(provider.name).map(drop))
}

fn as_recorded(record: &NodeRecord, error: &EngineError) -> Option<Machine> {
    let tags = [
        (NODE_TAG, record.name.to_string()),
        (GROUP_TAG, record.name.group().to_string()),
        (MADE_FROM_TAG, record.machine_hash.clone()),
    ];
    Some(Machine {
        id: record.machine.clone()?,
        name: record.name.clone(),
        token: record.token.clone(),
        tags: tags.map(|(tag, value)| (tag.to_owned(), value)).into(),
        state: if record.phase == Phase::Stopped { MachineState::Stopped } else { MachineState::Running },
        addresses: record.addresses.clone(),
        created_at: record.since,
        detail: Some(chain(error)),
        diagnosis: None,
        size: None,
    })
}

impl Available {
    /// Fails if a provider does not answer.
    pub(crate) fn complete(self) -> Result<Observation, EngineError> {
        self.silent.into_values().next().map_or(Ok(self.observation), Err)
    }

    /// Fails if no provider answers.
    pub(crate) fn partial(self) -> Result<Observation, EngineError> {
        if self.is_any { Ok(self.observation) } else { self.complete() }
    }

    /// For a run that changes only these nodes: fails if the provider of one of them does not answer.
    pub(crate) fn for_nodes(
        mut self,
        nodes: &BTreeSet<NodeName>,
        providers: &Providers,
    ) -> Result<Observation, EngineError> {
        let Observation { records, intents, .. } = &self.observation;
        let machines = nodes.iter().filter_map(|node| records.get(node)?.machine.as_ref());
        let creates = intents.iter().filter(|intent| nodes.contains(&intent.node) && intent.machine.is_none());
        let creates = creates.map(|intent| intent.provider.clone().unwrap_or_else(|| providers.name().to_owned()));
        let needed: BTreeSet<String> = machines.map(|id| providers.of(id).name().to_owned()).chain(creates).collect();
        match needed.iter().find_map(|provider| self.silent.remove(provider)) {
            Some(error) => Err(error),
            None => self.partial(),
        }
    }
}

/// Machines that should be listed: recorded, and not being removed.
fn expected<'a>(nodes: &'a [NodeRecord], intents: &'a [Intent]) -> BTreeSet<&'a MachineId> {
    let leaving = intents.iter().filter(|intent| intent.action == IntentAction::Remove);
    let leaving: BTreeSet<&MachineId> = leaving.filter_map(|intent| intent.machine.as_ref()).collect();
    nodes.iter().filter_map(|node| node.machine.as_ref()).filter(|id| !leaving.contains(id)).collect()
}

async fn list_with(
    config: &EngineConfig,
    provider: &SelectedProvider,
    owner_tag: &str,
    expected: &BTreeSet<&MachineId>,
) -> Result<BTreeMap<MachineId, Machine>, EngineError> {
    let mut backoff = Backoff::new(config.limits.pause_first, config.limits.pause_longest);
    let mut lists = 0;
    let deadline = tokio::time::Instant::now() + config.limits.list;
    let expected: Vec<_> = expected.iter().filter(|id| provider.has(id)).collect();
    loop {
        let listed = list(config, provider, owner_tag).await;
        lists += 1;
        let may_go_on = |status, lists| match status {
            Status::Throttled => tokio::time::Instant::now() < deadline,
            Status::Temporary | Status::Permanent => lists < config.limits.provider_tries_max,
        };
        let missing = listed.as_ref().map(|machines| expected.iter().any(|id| !machines.contains_key(**id)));
        match missing {
            Ok(true) if lists < MISSING_MACHINE_LISTS => _ = backoff.wait().await,
            Err(EngineError::Provider { source, .. }) if source.is_temporary() && may_go_on(source.status, lists) => {
                backoff.wait().await;
            }
            _ => return listed,
        }
    }
}

async fn list(
    config: &EngineConfig,
    provider: &SelectedProvider,
    owner_tag: &str,
) -> Result<BTreeMap<MachineId, Machine>, EngineError> {
    let tags = Tags::from([(CLUSTER_TAG.to_owned(), owner_tag.to_owned())]);
    let listed = tokio::time::timeout(config.limits.list, provider.list(&tags)).await;
    let listed = listed.unwrap_or_else(|_| Err(muster_provider::ProviderError::temporary("list", "no answer in time")));
    let machines = listed.map_err(|source| EngineError::Provider {
        provider: provider.name().to_owned(),
        operation: "list the cluster's machines",
        source: Box::new(source),
    })?;
    Ok(machines.into_iter().map(|machine| (machine.id.clone(), machine)).collect())
}

impl Observation {
    /// The machine of a node.
    pub(crate) fn machine(&self, node: &NodeName) -> Option<&Machine> {
        self.machines.get(&self.assignment.machines.get(node)?.machine)
    }

    /// The cluster's record; if it has none, a new one without the settings that are only in the cluster file.
    pub(crate) fn record(&self, providers: &Providers) -> ClusterRecord {
        if let Some(record) = &self.cluster {
            return record.clone();
        }
        let record = ClusterRecord::new(self.name.clone(), self.owner_tag.clone(), providers.name().to_owned());
        let first = self.machines.values().map(|machine| machine.created_at).min();
        let further = providers.each().filter_map(|provider| Some((provider.name_beyond_first()?, None)));
        ClusterRecord { created_at: first.unwrap_or(record.created_at), further_providers: further.collect(), ..record }
    }

    /// The providers that the cluster has had, for people.
    pub(crate) fn provider_names(&self, providers: &Providers) -> String {
        self.cluster.as_ref().map_or_else(|| providers.name().to_owned(), ClusterRecord::provider_names)
    }

    /// Whether the node has a record or a machine.
    pub(crate) fn is_known(&self, node: &NodeName) -> bool {
        self.records.contains_key(node) || self.assignment.machines.contains_key(node)
    }

    /// The names of recorded and listed nodes, by group.
    pub(crate) fn existing(&self) -> BTreeMap<GroupName, BTreeSet<NodeName>> {
        let mut existing: BTreeMap<GroupName, BTreeSet<NodeName>> = BTreeMap::new();
        for record in self.records.values() {
            existing.entry(record.group.clone()).or_default().insert(record.name.clone());
        }
        for machine in self.machines.values() {
            let node = node_of(machine);
            if let (false, Some(group)) = (self.records.contains_key(&node), group_of(machine)) {
                existing.entry(group).or_default().insert(node);
            }
        }
        existing
    }

    pub(crate) fn observed(&self) -> Vec<Observed> {
        let observed = |machine: &Machine| Observed {
            id: machine.id.clone(),
            name: node_of(machine),
            token: machine.token.clone(),
            state: match machine.state {
                MachineState::Creating => Planned::Creating,
                MachineState::Running => Planned::Running,
                MachineState::Paused => Planned::Paused,
                MachineState::Stopped => Planned::Stopped,
                MachineState::Failed => Planned::Failed,
                MachineState::Removing => Planned::Removing,
            },
            created_at: machine.created_at,
            detail: machine.detail.clone(),
        };
        self.machines.values().map(observed).collect()
    }

    pub(crate) fn recorded(&self) -> Vec<Recorded> {
        let recorded = |node: &NodeRecord| Recorded {
            name: node.name.clone(),
            group: node.group.clone(),
            machine: node.machine.clone(),
            token: node.token.clone(),
            machine_hash: node.machine_hash.clone(),
            // Drained before a stop, but not stopped: it has to be resumed.
            phase: match (node.drained, node.phase) {
                (Some(Drained::Stopped), Phase::Ready) => Phase::Draining,
                (_, phase) => phase,
            },
            reason: node.reason.clone(),
            keep: node.keep,
            has_volumes: has_volumes(node),
        };
        self.records.values().map(recorded).collect()
    }
}

fn group_of(machine: &Machine) -> Option<GroupName> {
    GroupName::new(machine.tags.get(GROUP_TAG)?.clone()).ok()
}

/// The open intent that removes a machine, if any.
pub(crate) fn open_removal<'a>(open: &'a [Intent], machine: &MachineId) -> Option<&'a Intent> {
    open.iter().find(|intent| intent.action == IntentAction::Remove && intent.machine.as_ref() == Some(machine))
}
