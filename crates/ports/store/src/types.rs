//! Records in the store.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use muster_api::NodeFacts;
use muster_types::{
    ClientToken, ClusterName, Generation, GroupName, MachineId, NodeData, NodeName, Phase, Redacted, Timestamp,
};
use serde::{Deserialize, Serialize};

use crate::StoredText;

/// Increases with every write of a record; 0 means that the record does not exist yet.
pub type Revision = u64;

/// Identifies an intent; the same as its client token.
pub type IntentId = ClientToken;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ClusterRecord {
    pub name: ClusterName,
    pub revision: Revision,
    /// The cluster's first provider. It stays the first one even when no node is on it any more, since the ids of its machines
    /// are recorded without its name.
    pub provider: String,
    /// The provider's block of the cluster file as YAML (`muster_doc::emit`), used to open the provider again without the
    /// file. The engine writes it at every `up`.
    #[serde(default)]
    pub settings: Option<String>,
    /// The other providers that the cluster has ever had, each with its settings.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub further_providers: BTreeMap<String, Option<String>>,
    /// The value of the ownership tag, which differs if a cluster is created again under the same name.
    pub owner_tag: String,
    /// The path of the cluster file, for messages and for commands that need the file again.
    pub file: String,
    #[serde(default)]
    pub reading: Reading,
    pub created_at: Timestamp,
    /// `down` was started; only `down` can continue from here.
    pub removing: bool,
    /// The node counts to which groups were scaled, within the range in the file.
    #[serde(default)]
    pub scaled: BTreeMap<GroupName, u32>,
    /// Nodes selected for removal when a group was scaled down, which may still exist.
    #[serde(default)]
    pub leaving: BTreeSet<NodeName>,
    /// When it expires; `None` if never.
    #[serde(default)]
    pub term: Option<Expiry>,
}

/// A provider of a cluster, with what is needed to open it again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProviderRecord<'a> {
    pub name: &'a str,
    pub settings: Option<&'a str>,
}

impl ClusterRecord {
    /// A new cluster without nodes, which never expires.
    pub fn new(name: ClusterName, owner_tag: String, provider: String) -> Self {
        Self {
            name,
            revision: 0,
            provider,
            settings: None,
            further_providers: BTreeMap::new(),
            owner_tag,
            file: String::new(),
            reading: Reading::default(),
            created_at: Timestamp::now(),
            removing: false,
            scaled: BTreeMap::new(),
            leaving: BTreeSet::new(),
            term: None,
        }
    }

    /// All providers that the cluster has ever had, the first one first.
    pub fn providers(&self) -> impl Iterator<Item = ProviderRecord<'_>> {
        let first = ProviderRecord { name: &self.provider, settings: self.settings.as_deref() };
        let further = self.further_providers.iter();
        let further = further.map(|(name, settings)| ProviderRecord { name, settings: settings.as_deref() });
        std::iter::once(first).chain(further)
    }

    /// The names of its providers, for people: `local, docker`.
    pub fn provider_names(&self) -> String {
        self.providers().map(|provider| provider.name).collect::<Vec<_>>().join(", ")
    }
}

/// The expiry of a cluster, unless it is extended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    /// The last time that it was confirmed to be needed: by `up`, or by extending it.
    pub wanted_at: Timestamp,
    pub ends_at: Option<Timestamp>,
    /// It also expires after this time without use.
    pub idle_ms: Option<u64>,
    /// `expires` in the file when it was last applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file_ms: Option<u64>,
    /// `--expires`, which overrides that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub given_ms: Option<u64>,
}

/// Options given besides the file, which are needed to read it again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reading {
    /// The file of node definitions of an Occopus infrastructure, if one was given.
    #[serde(default)]
    pub definitions: Option<String>,
    /// The image for nodes, overriding the file.
    #[serde(default)]
    pub image: Option<String>,
    /// Profiles of the file that were applied, in this order.
    #[serde(default)]
    pub profiles: Vec<String>,
    /// The cluster's name, overriding the file.
    #[serde(default)]
    pub name: Option<ClusterName>,
    #[serde(default, skip_serializing_if = "ProviderChoice::is_default")]
    pub provider: ProviderChoice,
    /// The existing machine of each node in groups with `hosts`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub hosts: BTreeMap<NodeName, String>,
    /// The names that these machines have in inventories, where they differ from their addresses.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub host_names: BTreeMap<NodeName, String>,
    /// The first node of each group that has had nodes named after their hosts. Their names give no lasting order.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub first_nodes: BTreeMap<GroupName, NodeName>,
}

impl Reading {
    /// These options, with what `other` knows about the nodes on existing machines.
    pub fn with_hosts_of(self, other: &Self) -> Self {
        let Self { hosts, host_names, first_nodes, .. } = other.clone();
        Self { hosts, host_names, first_nodes, ..self }
    }

    /// `host_of` for each node that has one.
    pub fn named_hosts(&self) -> BTreeMap<NodeName, String> {
        self.hosts.keys().filter_map(|node| Some((node.clone(), self.host_of(node)?.to_owned()))).collect()
    }

    /// What people call the existing machine of a node. Machines that boot from the network have no such name.
    pub fn host_of(&self, node: &NodeName) -> Option<&str> {
        let host = self.host_names.get(node).or_else(|| self.hosts.get(node))?;
        host.parse::<muster_types::Mac>().is_err().then_some(host.as_str())
    }
}

/// What decides on the provider of each group when the file is read again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProviderChoice {
    /// All groups are on the cluster's first provider. It applies if nothing was recorded.
    #[default]
    First,
    /// The file.
    File,
    /// The option `--provider`, which overrides the file.
    Given(String),
}

impl ProviderChoice {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The provider that overrides the file; `first` is the cluster's first one.
    pub fn overriding(&self, first: &str) -> Option<String> {
        match self {
            Self::First => Some(first.to_owned()),
            Self::File => None,
            Self::Given(name) => Some(name.clone()),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeRecord {
    pub cluster: ClusterName,
    pub name: NodeName,
    pub group: GroupName,
    pub revision: Revision,
    pub machine: Option<MachineId>,
    pub token: ClientToken,
    /// A hash of the machine's properties (image, size, provider settings); if it changes, the machine is replaced.
    pub machine_hash: String,
    pub addresses: Vec<IpAddr>,
    pub phase: Phase,
    pub since: Timestamp,
    pub reason: String,
    /// The one-time token, until it has been used.
    pub enrol_token: Option<Redacted<String>>,
    /// The last document that was applied completely, and its SHA-256.
    pub document: Option<StoredText>,
    pub document_hash: Option<String>,
    /// What the node last reported about itself.
    #[serde(default)]
    pub facts: Option<NodeFacts>,
    /// Set if it accepts no new work.
    #[serde(default)]
    pub drained: Option<Drained>,
    /// Whether the last requested drain has ended; `drained` is set when it begins.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_drain_complete: bool,
    /// In the phase `failed`: whether an update of its packages was the cause. `None` if it was not recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_in_update: Option<bool>,
    /// The start of an update of its packages after which it has not passed its checks yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub updating_since: Option<Timestamp>,
    /// The release of its agent when a run last reached it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent_release: Option<String>,
    /// An upgrade of its agent has begun, and has not succeeded. Nothing repairs or replaces the node by itself meanwhile.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_upgrading: bool,
    /// The file declares that its machine holds data: it must not be removed unless the node is named explicitly.
    #[serde(default)]
    pub keep: bool,
    /// What belongs to its current machine and is known only to the owner: values that it has published, and commands that
    /// need not run again.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub values: BTreeMap<String, Redacted<String>>,
    #[serde(default, skip_serializing_if = "NodeData::is_empty")]
    pub data: NodeData,
    /// Set from its first change in a rollout until that rollout has succeeded, or the node is restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trial: Option<Box<TrialRecord>>,
    /// What has failed in the last new log-in before a change, and so says nothing about that change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login_defect: Option<LoginDefect>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LoginDefect {
    NoLogin,
    /// The account logs in, but cannot become root.
    NoRoot,
}

/// A node's part in a rollout that has not ended.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TrialRecord {
    /// The node worked before the edit, and has not been ready since. The rest of its group waits for it.
    pub is_pending: bool,
    /// `None` if its machine was replaced.
    pub former: Option<FormerRecord>,
    /// A new log-in has worked before the edit.
    #[serde(default)]
    pub needs_login: bool,
}

/// The fields of a node's record before a rollout.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FormerRecord {
    pub document: Option<StoredText>,
    pub document_hash: Option<String>,
    pub data: NodeData,
}

/// Why a node accepts no new work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Drained {
    /// An operator drained it; only an operator can resume it.
    Asked,
    /// It is drained while it is stopped.
    Stopped,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IntentAction {
    Create,
    Start,
    Configure,
    Remove,
    Stop,
    Reboot,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intent {
    pub id: IntentId,
    pub cluster: ClusterName,
    pub node: NodeName,
    pub action: IntentAction,
    /// The machine to remove or start.
    pub machine: Option<MachineId>,
    /// The provider of a create; `None`: the cluster's first one. For other actions, the machine's id says it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
    pub begun_at: Timestamp,
}

/// The process that holds a lease, and how to find it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseHolder {
    pub host: String,
    pub boot_id: String,
    pub pid: u32,
    /// Start time of the process, in clock ticks since boot: the process id alone may have been reused.
    pub start_ticks: u64,
    pub command: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub cluster: ClusterName,
    pub generation: Generation,
    pub holder: LeaseHolder,
    pub acquired_at: Timestamp,
    pub expires_at: Timestamp,
}

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("cannot open the state at {path}")]
    Open {
        path: String,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    #[error("the state at {path} was written by a newer version ({found}; this one knows {known})")]
    Newer { path: String, found: u32, known: u32 },
    #[error("cannot {operation} in the state")]
    Io {
        operation: &'static str,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The server of a shared state does not answer, or refuses.
    #[error("cannot {operation} in the state")]
    Unavailable {
        operation: &'static str,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The settings lead to no state that may be used.
    #[error("{message}")]
    Unusable { message: String, hint: String },
    #[error("{what} was changed by another process (revision {found}, not {expected})")]
    Conflict { what: String, expected: Revision, found: Revision },
    #[error("the lease of cluster {cluster} was lost (generation {held} is no longer the newest)")]
    Fenced { cluster: ClusterName, held: Generation },
    #[error("cluster {} is being changed by process {} on {} ({}) since {}", lease.cluster, lease.holder.pid, lease.holder.host, lease.holder.command, lease.acquired_at.strftime("%Y-%m-%d %H:%M:%S UTC"))]
    Leased { lease: Box<Lease> },
    #[error("the document {name} in the state is damaged: {detail}")]
    Damaged { name: String, detail: String },
    #[error("the state cannot be converted to the new format while {user} of another release is running")]
    InUse { user: String },
    #[error("the store was closed")]
    Closed,
}

impl StoreError {
    /// What the user can do about an error that is not one of the state folder.
    pub fn hint(&self) -> Option<&str> {
        match self {
            Self::Unavailable { .. } => {
                Some("clusters keep running; check the database and MUSTER_STORE, then run the command again")
            }
            Self::Unusable { hint, .. } => Some(hint),
            Self::InUse { .. } => Some(Self::IN_USE_HINT),
            _ => None,
        }
    }
}

impl StoreError {
    /// What the user can do about [`Self::InUse`].
    pub const IN_USE_HINT: &str =
        "let commands finish, stop all controllers, and restart `muster serve` with this program; nodes keep running";
}

impl From<StoreError> for std::io::Error {
    fn from(error: StoreError) -> Self {
        Self::other(error)
    }
}

impl NodeRecord {
    /// Whether a successful update of its packages makes the node ready again.
    pub fn has_failed_update(&self) -> bool {
        self.phase == Phase::Failed && self.failed_in_update == Some(true)
    }

    /// Whether an update of its packages has failed, or was interrupted.
    pub fn has_unfinished_update(&self) -> bool {
        self.updating_since.is_some() || self.has_failed_update()
    }
}
