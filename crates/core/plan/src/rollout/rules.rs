//! Describes what the plan has decided about a rollout.

use std::collections::{BTreeMap, BTreeSet};

use muster_types::{GroupName, NodeName};

/// The default stands for a run without an edit.
#[derive(Debug, Clone, Default)]
pub struct Rules {
    /// The nodes that get an edit on trial.
    pub nodes: BTreeMap<NodeName, NodeRules>,
    /// Each group comes after those that it needs.
    pub groups: Vec<GroupRules>,
    /// The run returns to a version that has worked, so it may skip a node that fails.
    pub is_rollback: bool,
    /// A node that refuses the plan, which then runs only to end access.
    pub refusing: Option<NodeName>,
}

#[derive(Debug, Clone)]
pub struct GroupRules {
    pub group: GroupName,
    /// Empty if the group has no node with a batch.
    pub batches: Vec<Vec<NodeName>>,
    /// A group needs only groups of lower levels.
    pub level: usize,
    pub batch_max: usize,
    /// No second node may be restarted while one is down.
    pub is_quorum: bool,
    /// A working node of the group has the new file already.
    pub has_new_file: bool,
}

#[derive(Debug, Clone)]
pub struct NodeRules {
    pub group: GroupName,
    pub role: Role,
    /// Whether it is known to have failed before the edit.
    pub was_failing: bool,
    pub ends_access: bool,
    /// It must not revert before the nodes that change together with it have been asked.
    pub reverts_with_others: bool,
    /// The paths that the edit writes, if it does nothing else and [`is_harmless_path`](super::is_harmless_path) holds for all.
    pub harmless_files: Option<BTreeSet<String>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The node works, and waits for its batch.
    Batched,
    /// An earlier rollout has failed or was killed on the node, or the node is stopped, so it goes first.
    Pending,
    /// The node changes at the same time as others, and so goes first too.
    Together,
    /// The node did not work before. Its failure stops the rollout only if it has a batch, and has got worse.
    Repair,
}
