//! The plan and the result of a change of access.

use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::{ExitStatus, HasStatus};
use muster_types::{ClusterName, NodeName, OneLine, fold};
use schemars::JsonSchema;
use serde::Serialize;

use crate::ca::changes::OutdatedNode;

/// What gives access, and what a command does with it.
#[derive(Debug, Serialize, JsonSchema)]
pub struct AccessReport {
    version: Version,
    /// False for a plan.
    pub is_applied: bool,
    pub items: Vec<AccessItem>,
    /// What Muster does not end, and the user has to.
    pub remaining: Vec<AccessItem>,
    /// The SSH keys that are not among `items`, with their owners.
    pub keys: Vec<ListedKey>,
    /// The people who have held the state, apart from those in `remaining`.
    pub holders: Vec<AccessItem>,
    /// The nodes that could not be examined, or that do not have the change.
    pub unreached: Vec<OutdatedNode>,
    /// Restored CAs, which may have issued certificates to the person that are still valid.
    pub restored_cas: Vec<String>,
    /// The names of items that still give access, because they may be the person's or somebody else's.
    pub doubtful: Vec<String>,
    /// That of the controller's new CA.
    pub fingerprint: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct AccessItem {
    /// `operator`, `certificate`, `profile`, `invitation`, `account`, `key`, `login`, `session`, `processes`, `jobs`, `line`, `ca`, `secret` or `state`.
    pub kind: &'static str,
    pub name: String,
    /// Null for what belongs to no cluster.
    pub cluster: Option<ClusterName>,
    pub nodes: Vec<NodeName>,
    pub detail: String,
}

/// A key that logs in to one account.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ListedKey {
    /// As `ssh-keygen -l` prints it.
    pub fingerprint: String,
    pub comment: String,
    /// It is the key of a CA, whose certificates log in.
    pub is_authority: bool,
    pub owner_kind: OwnerKind,
    /// The name of the owner, if that is a person.
    pub owner: Option<String>,
    pub account: String,
    pub cluster: ClusterName,
    pub nodes: Vec<NodeName>,
}

/// Who has a key: a person, the controller, the cluster for its machines in clouds, or nobody who is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "KeyOwnerKind")]
pub enum OwnerKind {
    Person,
    Controller,
    Cluster,
    Unknown,
}

documents! {
    pub const DOCUMENTS:
    "access-allow" | "access-end" | "access-enrol" | "access-keys" | "access-rotate" | "access-show" => AccessReport,
}

impl Default for AccessReport {
    fn default() -> Self {
        let (items, remaining, unreached) = Default::default();
        Self {
            version: VERSION,
            is_applied: false,
            items,
            remaining,
            keys: Vec::new(),
            holders: Vec::new(),
            unreached,
            restored_cas: Vec::new(),
            doubtful: Vec::new(),
            fingerprint: None,
        }
    }
}

impl AccessReport {
    /// Whether the person has held the state.
    pub fn names_holder(&self) -> bool {
        self.remaining.iter().any(|item| item.kind == "state")
    }

    /// Leaves an item to the user whose name only begins with that of the person.
    pub(super) fn add_doubtful(&mut self, kind: &'static str, name: &str) {
        let detail =
            format!("may be another person's; `--also {name}` ends it, and `--except {name}` accepts that it stays");
        self.remaining.push(AccessItem::new(kind, name, &detail));
        self.doubtful.push(name.to_owned());
    }

    /// Adds the nodes of a cluster with their reasons, or the failure that concerns all of them.
    pub(super) fn add_unreached(
        &mut self,
        cluster: &ClusterName,
        nodes: Result<impl IntoIterator<Item = (NodeName, String)>, Failure>,
    ) {
        let entry =
            |node, reason: &str| OutdatedNode { cluster: cluster.clone(), node, reason: OneLine(reason).to_string() };
        match nodes {
            Ok(nodes) => self.unreached.extend(nodes.into_iter().map(|(node, reason)| entry(Some(node), &reason))),
            Err(failure) if failure.hint().is_empty() => self.unreached.push(entry(None, &failure.message())),
            Err(failure) => self.unreached.push(entry(None, &format!("{}; {}", failure.message(), failure.hint()))),
        }
    }
}

impl HasStatus for AccessReport {
    fn status(&self) -> ExitStatus {
        let is_decided = self.restored_cas.is_empty() && self.doubtful.is_empty();
        if self.unreached.is_empty() && (is_decided || !self.is_applied) {
            ExitStatus::DONE
        } else {
            ExitStatus::PARTLY
        }
    }
}

impl ListedKey {
    /// For people.
    pub fn owner_name(&self) -> &str {
        match self.owner_kind {
            OwnerKind::Person => self.owner.as_deref().unwrap_or_default(),
            OwnerKind::Controller => "the controller",
            OwnerKind::Cluster => "the cluster",
            OwnerKind::Unknown => "unknown",
        }
    }

    /// `CLUSTER:NODES`.
    pub fn place(&self) -> String {
        format!("{}:{}", self.cluster, fold(&self.nodes))
    }
}

impl AccessItem {
    pub(super) fn new(kind: &'static str, name: &str, detail: &str) -> Self {
        let [name, detail] = [name, detail].map(|text| OneLine(text).to_string());
        Self { kind, name, cluster: None, nodes: Vec::new(), detail }
    }

    pub(super) fn of(self, cluster: &ClusterName) -> Self {
        Self { cluster: Some(cluster.clone()), ..self }
    }

    /// Adds it for a node; equal items of several nodes become one.
    pub(super) fn add_to(self, items: &mut Vec<Self>, node: &NodeName) {
        let key = (self.kind, &self.name, &self.cluster, &self.detail);
        match items.iter_mut().find(|it| (it.kind, &it.name, &it.cluster, &it.detail) == key) {
            Some(same) if same.nodes.last() == Some(node) => {}
            Some(same) => same.nodes.push(node.clone()),
            None => items.push(Self { nodes: vec![node.clone()], ..self }),
        }
    }

    /// `CLUSTER:NODES`.
    pub fn place(&self) -> String {
        match &self.cluster {
            None => "-".to_owned(),
            Some(cluster) if self.nodes.is_empty() => cluster.to_string(),
            Some(cluster) => format!("{cluster}:{}", fold(&self.nodes)),
        }
    }
}
