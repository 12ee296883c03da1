//! Defines the plan: an immutable list of actions, complete enough to be executed without further decisions.

use std::collections::{BTreeMap, BTreeSet};

use muster_types::{ClientToken, ClusterName, GroupName, KeptItem, MachineId, NodeName, ResourceKind};
use schemars::JsonSchema;
use serde::Serialize;
use sha2::{Digest as _, Sha256};

use crate::{CloudSummary, GroupRollout, OpenPort, ResourceChange, ResourceVerb, Risk};

/// Version of the JSON form.
pub const PLAN_VERSION: u32 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, JsonSchema, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verb {
    /// The node needs no change.
    Keep,
    /// Create a machine, join it, configure it.
    Create,
    /// Start the existing machine, then verify and configure it.
    Start,
    /// Join the machine if needed, apply the configuration, run the checks.
    Configure,
    /// Remove the machine, then create a new one.
    Replace,
    /// Remove the machine, or only the record of a node that has none.
    Remove,
}

impl Verb {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Keep => "keep",
            Self::Create => "create",
            Self::Start => "start",
            Self::Configure => "configure",
            Self::Replace => "replace",
            Self::Remove => "remove",
        }
    }

    /// Whether it deletes data.
    pub fn is_destructive(self) -> bool {
        matches!(self, Self::Replace | Self::Remove)
    }
}

/// What happens to one node, or to one surplus machine.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Action {
    pub verb: Verb,
    pub node: NodeName,
    pub group: GroupName,
    /// Why this is done, as text for people.
    pub reason: String,
    /// The existing machine, which is kept, started, configured, replaced or removed.
    pub machine: Option<MachineId>,
    /// The provider that its machine is or will be on, if the nodes are on several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
    /// The existing host that it gets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The name of its existing host, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_name: Option<String>,
    /// What the steps do, for people; missing if that is unknown.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<String>,
    /// Whether this removes a surplus machine: the node itself has another action.
    pub extra: bool,
    /// Nothing is done now: the node is configured again after nodes that its configuration refers to were added, removed
    /// or changed, if that changes its configuration.
    pub follows: bool,
    /// The node is kept because the run does not select it, whether or not it matches the file.
    #[serde(skip)]
    pub is_left_out: bool,
    /// Groups that must be ready before this starts.
    pub needs: Vec<GroupName>,
    /// Nodes whose addresses the configuration needs, but that have none yet.
    pub waits_for: Vec<NodeName>,
    /// Configuration steps that will run, as far as they are known.
    pub steps: Vec<String>,
    /// The client token of an earlier attempt, reused so that no second machine is created.
    pub token: Option<ClientToken>,
    /// Why only a new machine would match the file, if the node keeps its machine nevertheless.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spared: Option<String>,
    /// Failing health checks, each with its reason. The node's reloads run again because of them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failing: Vec<String>,
    /// It holds data: its machine is replaced or removed only if `--allow-destroy` names the node.
    #[serde(skip_serializing_if = "is_false")]
    pub protected: bool,
    /// Its machine is deleted together with its disk, unlike an existing host that only leaves.
    #[serde(skip)]
    pub deletes_disk: bool,
    /// Missing if there is none.
    #[serde(skip_serializing_if = "Risk::is_none")]
    pub risk: Risk,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_false(value: &bool) -> bool {
    !*value
}

impl Action {
    /// An action without its optional parts.
    pub fn new(verb: Verb, node: &NodeName, group: GroupName, reason: String) -> Self {
        Self {
            verb,
            node: node.clone(),
            group,
            reason,
            machine: None,
            provider: None,
            host: None,
            host_name: None,
            effects: Vec::new(),
            extra: false,
            follows: false,
            is_left_out: false,
            needs: Vec::new(),
            waits_for: Vec::new(),
            steps: Vec::new(),
            token: None,
            spared: None,
            failing: Vec::new(),
            protected: false,
            deletes_disk: false,
            risk: Risk::LOSES_DATA.and(Risk::INTERRUPTS_WORK).only_if(verb.is_destructive()),
        }
    }
}

/// Number of actions of each kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, JsonSchema, Serialize)]
pub struct Summary {
    pub create: usize,
    pub start: usize,
    pub configure: usize,
    pub replace: usize,
    pub remove: usize,
    pub keep: usize,
}

/// What `muster up` would do.
// Immutable; made by `crate::plan` and `Plan::of_removal` only.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize)]
pub struct Plan {
    version: u32,
    cluster: ClusterName,
    /// The provider of the nodes; several are separated by commas.
    provider: String,
    /// Covers the entries, the content that nodes get, and `from_version`: 64 lower-case hex digits.
    hash: String,
    /// The latest version of the cluster's configuration when the plan was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    from_version: Option<u64>,
    /// The digest of the content that nodes get.
    #[serde(skip)]
    content: Option<String>,
    summary: Summary,
    /// Descriptions of missing images, which are built before the machines that need them.
    images: Vec<String>,
    /// Nodes in the order of the file, each followed by its surplus machines; then removed nodes.
    actions: Vec<Action>,
    /// Changes of all other resources, sorted by kind.
    changes: Vec<ResourceChange>,
    /// The clouds in which machines are created.
    clouds: Vec<CloudSummary>,
    /// The groups whose nodes get an edit in batches.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    rollouts: Vec<GroupRollout>,
    /// The ports that answer other machines without a login after the run, whether it changes them or not.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    open_ports: Vec<OpenPort>,
    /// Those that an earlier run has named.
    #[serde(skip)]
    known_ports: Vec<OpenPort>,
    /// What is no longer in the file, and stays on the nodes after the run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    kept: Vec<KeptItem>,
    /// The positions of those that the nodes have kept before.
    #[serde(skip)]
    kept_before: Vec<usize>,
}

impl Plan {
    pub(crate) fn new(cluster: ClusterName, provider: String, images: Vec<String>, actions: Vec<Action>) -> Self {
        let mut summary = Summary::default();
        for action in &actions {
            let count = match action.verb {
                Verb::Keep => &mut summary.keep,
                Verb::Create => &mut summary.create,
                Verb::Start => &mut summary.start,
                Verb::Configure => &mut summary.configure,
                Verb::Replace => &mut summary.replace,
                Verb::Remove => &mut summary.remove,
            };
            *count += 1;
        }
        let plan = Self {
            version: PLAN_VERSION,
            cluster,
            provider,
            hash: String::new(),
            from_version: None,
            content: None,
            summary,
            images,
            actions,
            changes: Vec::new(),
            clouds: Vec::new(),
            rollouts: Vec::new(),
            open_ports: Vec::new(),
            known_ports: Vec::new(),
            kept: Vec::new(),
            kept_before: Vec::new(),
        };
        plan.hashed()
    }

    /// The plan that removes a whole cluster.
    pub fn of_removal(cluster: ClusterName, provider: String, actions: Vec<Action>) -> Self {
        assert!(actions.iter().all(|action| action.verb == Verb::Remove), "no node outlives its cluster");
        Self::new(cluster, provider, Vec::new(), actions)
    }

    /// The plan with these further changes, and with a hash that covers them.
    pub fn with_changes(mut self, changes: impl IntoIterator<Item = ResourceChange>) -> Self {
        self.changes.extend(changes);
        self.changes.sort_by_key(|change| (change.kind, change.verb != ResourceVerb::Remove));
        self.hashed()
    }

    /// The plan with a hash that also covers this content, and the version from which it starts.
    pub fn bound_to(self, content: String, from_version: Option<u64>) -> Self {
        Self { from_version, content: Some(content), ..self }.hashed()
    }

    pub fn base_version(&self) -> Option<u64> {
        self.from_version
    }

    /// Names the hosts of the nodes that get a machine.
    pub fn with_hosts(mut self, hosts: &BTreeMap<NodeName, String>) -> Self {
        for action in self.actions.iter_mut().filter(|action| matches!(action.verb, Verb::Create | Verb::Replace)) {
            action.host = hosts.get(&action.node).cloned();
        }
        self
    }

    /// Tells people which nodes are on existing hosts. It does not change the hash.
    pub fn with_host_names(mut self, host_of: impl Fn(&Action) -> Option<String>) -> Self {
        for action in &mut self.actions {
            action.host_name = host_of(action);
        }
        self
    }

    /// The same for the disks that go with their machines.
    pub fn with_deleted_disks(mut self, is_deleted: impl Fn(&MachineId) -> bool) -> Self {
        for action in self.actions.iter_mut().filter(|action| action.verb.is_destructive()) {
            action.deletes_disk = action.machine.as_ref().is_some_and(&is_deleted);
        }
        self
    }

    /// The same for what the steps of each node do.
    pub fn with_effects(mut self, mut effects: BTreeMap<NodeName, Vec<String>>) -> Self {
        for action in self.actions.iter_mut().filter(|action| !action.extra) {
            action.effects = effects.remove(&action.node).unwrap_or_default();
        }
        self
    }

    pub fn without_changes_of(mut self, kind: ResourceKind) -> Self {
        self.changes.retain(|change| change.kind != kind);
        self.hashed()
    }

    pub fn with_clouds(self, clouds: Vec<CloudSummary>) -> Self {
        Self { clouds, ..self }.hashed()
    }

    /// They follow from the file, and are not part of the hash.
    pub fn with_open_ports(self, open_ports: Vec<OpenPort>, known_ports: Vec<OpenPort>) -> Self {
        Self { open_ports, known_ports, ..self }
    }

    /// They do not change, and are not part of the hash.
    pub fn with_kept(self, kept: Vec<KeptItem>, before: &[KeptItem]) -> Self {
        let before: std::collections::BTreeSet<_> = before.iter().map(|known| (&known.item, &known.nodes)).collect();
        // An open port is named in every plan.
        let is_known =
            |at: &usize| !kept[*at].item.starts_with("port:") && before.contains(&(&kept[*at].item, &kept[*at].nodes));
        Self { kept_before: (0..kept.len()).filter(is_known).collect(), kept, ..self }
    }

    /// What this plan adds to the kept items, for people.
    pub fn newly_kept(&self) -> Option<String> {
        let new = self.kept.iter().enumerate().filter(|(at, _)| self.kept_before.binary_search(at).is_err());
        KeptItem::summary(&new.map(|(_, item)| item.clone()).collect::<Vec<_>>())
    }

    /// They only order the actions, and are not part of the hash.
    pub fn with_rollouts(self, rollouts: Vec<GroupRollout>) -> Self {
        Self { rollouts, ..self }
    }

    pub fn rollouts(&self) -> &[GroupRollout] {
        &self.rollouts
    }

    pub fn kept(&self) -> &[KeptItem] {
        &self.kept
    }

    /// The open ports that are not known from an earlier run.
    pub fn new_ports(&self) -> impl Iterator<Item = &OpenPort> {
        self.open_ports.iter().filter(|port| !self.known_ports.contains(port))
    }

    pub fn cluster(&self) -> &ClusterName {
        &self.cluster
    }

    pub fn provider(&self) -> &str {
        &self.provider
    }

    /// What an approval names.
    pub fn hash(&self) -> &str {
        &self.hash
    }

    pub fn summary(&self) -> Summary {
        self.summary
    }

    /// Descriptions of missing images, which are built before the machines that need them.
    pub fn images(&self) -> &[String] {
        &self.images
    }

    /// Nodes in the order of the file, each followed by its surplus machines; then removed nodes.
    pub fn actions(&self) -> &[Action] {
        &self.actions
    }

    pub fn changes(&self) -> &[ResourceChange] {
        &self.changes
    }

    pub fn clouds(&self) -> &[CloudSummary] {
        &self.clouds
    }

    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.keeps_all_nodes() && self.changes.is_empty()
    }

    /// Whether it leaves out nodes because the run does not select them.
    pub fn is_partial(&self) -> bool {
        self.actions.iter().any(|action| action.is_left_out)
    }

    pub fn keeps_all_nodes(&self) -> bool {
        self.actions.iter().all(|action| action.verb == Verb::Keep)
    }

    /// Whether it removes or replaces a machine.
    pub fn is_destructive(&self) -> bool {
        self.actions.iter().any(|action| action.verb.is_destructive())
    }

    /// Destructive actions that are not in `approved`: after planning again, an executor continues only if there are none.
    pub fn destroys_beyond(&self, approved: &Self) -> Vec<&Action> {
        let known: BTreeSet<(&NodeName, Option<&MachineId>)> =
            approved.destructive().map(|action| (&action.node, action.machine.as_ref())).collect();
        self.destructive().filter(|action| !known.contains(&(&action.node, action.machine.as_ref()))).collect()
    }

    /// Nodes that would lose their machine without an explicit request, if there are more than one of them and they are
    /// more than a third of the existing nodes.
    pub fn surprising_losses(&self, asked: impl Fn(&Action) -> bool) -> Option<Vec<&NodeName>> {
        let there = self.actions.iter().filter(|action| action.machine.is_some() && !action.extra).count();
        let lost = self.destructive().filter(|action| action.machine.is_some() && !action.extra && !asked(action));
        let lost: Vec<&NodeName> = lost.map(|action| &action.node).collect();
        (lost.len() > (there / 3).max(1)).then_some(lost)
    }

    fn destructive(&self) -> impl Iterator<Item = &Action> {
        self.actions.iter().filter(|action| action.verb.is_destructive())
    }

    fn hashed(self) -> Self {
        let entries = self.hash_of_entries();
        let Some(content) = &self.content else { return Self { hash: entries, ..self } };
        let bound = format!("{entries} {content} {}", self.from_version.unwrap_or(0));
        Self { hash: hex::encode(Sha256::digest(bound)), ..self }
    }

    /// The risk of an action follows from its verb, its host from the file, and its effects from its steps.
    fn hash_of_entries(&self) -> String {
        const SERIALISABLE: &str = "names, strings and lists of them always serialise to JSON";
        let essentials = |action: &Action| Action {
            risk: Risk::NONE,
            host: None,
            host_name: None,
            effects: Vec::new(),
            ..action.clone()
        };
        let actions: Vec<Action> = self.actions.iter().map(essentials).collect();
        let nodes = (PLAN_VERSION, &self.cluster, &self.provider, &self.images, actions);
        let mut content = serde_json::to_vec(&nodes).expect(SERIALISABLE);
        if !self.changes.is_empty() || !self.clouds.is_empty() {
            let mut changes = self.changes.clone();
            changes.iter_mut().filter(|change| change.quotes_errors).for_each(|change| change.reason.clear());
            content.extend(serde_json::to_vec(&(&changes, &self.clouds)).expect(SERIALISABLE));
        }
        hex::encode(Sha256::digest(content))
    }
}
