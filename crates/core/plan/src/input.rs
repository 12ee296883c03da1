//! Inputs of a plan. They have their own small types, so that planning does not depend on providers or the store.

use std::collections::{BTreeMap, BTreeSet};

use crate::Batch;
use muster_types::{ClientToken, ClusterName, GroupName, MachineId, NodeName, Phase, Timestamp};

/// Everything a plan depends on.
#[derive(Debug, Clone, PartialEq)]
pub struct Inputs {
    pub cluster: ClusterName,
    /// The cluster's first provider.
    pub provider: String,
    /// In the order in which the plan lists them.
    pub desired: Vec<Desired>,
    pub observed: Vec<Observed>,
    pub recorded: Vec<Recorded>,
    pub begun: Vec<Begun>,
    /// Facts about nodes whose machine runs. A node without facts counts as not queried.
    pub facts: BTreeMap<NodeName, Facts>,
    /// Descriptions of images that are not built yet, by the nodes that need them.
    pub unbuilt: BTreeMap<NodeName, String>,
    /// Nodes that this run does not select, but whose configuration refers to selected ones.
    pub concerned: BTreeSet<NodeName>,
    pub policy: Policy,
}

/// A node that should exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Desired {
    pub name: NodeName,
    pub group: GroupName,
    /// Groups that are ready before this node is touched.
    pub needs: Vec<GroupName>,
    /// The provider that its machine should be on.
    pub provider: String,
    /// Hash of the machine's definition; if it differs from the recorded one, the machine is replaced.
    pub machine_hash: String,
    /// Why the machine is resized in place.
    pub resize: Option<String>,
    /// The group's failure policy replaces failed machines.
    pub replace_failed: bool,
    /// Its machine holds data: it is replaced or removed only where [`Policy::allow_destroy`] names the node.
    pub keep: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MachineState {
    Creating,
    Running,
    Paused,
    Stopped,
    Failed,
    Removing,
}

/// A machine that the provider lists under this cluster's ownership tag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observed {
    pub id: MachineId,
    /// The node that it was created for.
    pub name: NodeName,
    pub token: ClientToken,
    pub state: MachineState,
    pub created_at: Timestamp,
    /// Why it is in this state, where the provider knows.
    pub detail: Option<String>,
}

/// A node in the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recorded {
    pub name: NodeName,
    pub group: GroupName,
    pub machine: Option<MachineId>,
    pub token: ClientToken,
    pub machine_hash: String,
    pub phase: Phase,
    pub reason: String,
    /// Its machine has had [`Desired::keep`], and stays protected whatever the file says now.
    pub keep: bool,
    /// It is protected like a node with `keep`, whatever the file says.
    pub has_volumes: bool,
}

impl Recorded {
    pub(crate) fn holds_data(&self) -> bool {
        self.keep || self.has_volumes
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BegunAction {
    Create,
    Start,
    Configure,
    Remove,
}

/// An intent that was recorded and not completed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Begun {
    pub node: NodeName,
    pub action: BegunAction,
    pub machine: Option<MachineId>,
    /// The client token of the create.
    pub token: ClientToken,
}

/// What the rendered configuration changes on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    None,
    /// Steps that will run; empty if they are not known in advance.
    Apply {
        steps: Vec<String>,
        reason: String,
    },
    /// Changed steps that cannot run on a machine whose old steps have already run.
    Replace {
        steps: Vec<String>,
        reason: String,
        /// Other changed steps, which can run on the existing machine.
        rest: Vec<String>,
    },
    /// Nothing now. Its configuration refers to nodes that will be added, removed or changed; it is configured again
    /// after that.
    Later {
        nodes: BTreeMap<NodeName, DependencyChange>,
    },
    /// The configuration needs addresses that are not known yet.
    Unknown {
        waits_for: BTreeSet<NodeName>,
    },
}

/// What happens to a node that other nodes' configuration refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DependencyChange {
    Comes,
    /// It has a machine, but has not joined yet.
    Joins,
    /// It gets another machine.
    Moves,
    Leaves,
}

/// Whether a node's agent answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    Answers,
    /// It answers, but is not enrolled yet.
    NotJoined,
    Silent {
        reason: String,
    },
    Unasked,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    pub change: Change,
    pub health: Health,
    /// Failing health checks, each with its reason: `port 80: connection refused`.
    pub failing: Vec<String>,
}

/// Options of the caller that are not in the file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Policy {
    /// Nodes that get a new machine regardless of their state.
    pub replace: BTreeSet<NodeName>,
    /// Nodes selected for this run. Others change only if their configuration refers to these. `None`: all.
    pub only: Option<BTreeSet<NodeName>>,
    /// The nodes that `--limit` leaves out. They get revocations, and nothing else. `None` for commands without that option.
    pub excluded: Option<BTreeSet<NodeName>>,
    /// The nodes that are away. They are excluded too, but catch up when they return.
    pub away: BTreeSet<NodeName>,
    /// Nodes keep their machines even if only a new one would match the file; only changes that are possible on the
    /// existing machine are applied.
    pub spare: bool,
    /// Nodes whose protected or foreign data may be deleted.
    pub allow_destroy: BTreeSet<NodeName>,
    /// The selected nodes record their data where it is now.
    pub accepts_data: bool,
    pub backups: BackupPolicy,
    /// How many of the existing nodes may be changed at once; `None`: all.
    pub batch: Option<Batch>,
    /// The caller moves services off drained nodes, so nodes without a drain hook can be drained, too.
    pub moves_services: bool,
}

/// The options for backups of data.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackupPolicy {
    /// The nodes whose data is restored, each with the time up to which its backup was made.
    pub restore: BTreeMap<NodeName, Option<Timestamp>>,
    /// The keys of that data. If empty: what is gone, or else all.
    pub restore_data: BTreeSet<String>,
    /// Irreversible steps run without a backup before them.
    pub skips_backup: bool,
    /// The recorded repositories are given up, and missing ones are created anew.
    pub forgets_repositories: bool,
}

impl Policy {
    /// Whether this run selects the node.
    pub fn asks_for(&self, node: &NodeName) -> bool {
        self.only.as_ref().is_none_or(|only| only.contains(node)) && !self.excludes(node)
    }

    pub fn excludes(&self, node: &NodeName) -> bool {
        self.away.contains(node) || self.is_limited(node)
    }

    /// All nodes that are away, or that `--limit` leaves out.
    pub fn all_excluded(&self) -> BTreeSet<&NodeName> {
        self.excluded.iter().flatten().chain(&self.away).collect()
    }

    /// Whether `--limit` leaves the node out.
    pub fn is_limited(&self, node: &NodeName) -> bool {
        self.excluded.as_ref().is_some_and(|excluded| excluded.contains(node))
    }
}
