//! Holds the plan of a run's rollout, and its progress over all rounds of the run.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use muster_api::{Check, GossipConfig};
use muster_doc::Tree;
use muster_plan::GroupRollout;
use muster_types::{GroupName, NodeName, Redacted};
use parking_lot::Mutex;

use super::safeguards::Safeguards;
use crate::compile::{Compiled, ExternalChecks};

/// The default has no nodes, and stands for a run without a rollout.
#[derive(Default)]
pub(crate) struct Rollout {
    pub(crate) groups: Vec<GroupRollout>,
    /// The order of a revert: each group comes after those that it needs.
    pub(crate) order: Vec<GroupRules>,
    pub(crate) edits: BTreeMap<NodeName, GuardedChange>,
    /// What the last good file says about the nodes that may have to return to it.
    pub(crate) former: BTreeMap<NodeName, Former>,
    pub(crate) former_file: Option<Arc<Compiled>>,
    /// The working nodes that have exactly that file, so that it can give them the machines which the run creates.
    pub(crate) followers: BTreeSet<NodeName>,
    /// The nodes that ask for a rollout, but would get an edit together with a new address in the VPN.
    pub(crate) edited_with_vpn: Vec<NodeName>,
    /// The nodes that get an edit without a rollout.
    pub(crate) unguarded: BTreeSet<NodeName>,
    /// Whether the run ends the rollouts that earlier runs have left unfinished.
    pub(crate) is_final: bool,
    /// Whether the file may give access that an edit has ended before it was taken back.
    pub(crate) restores_access: bool,
    /// Whether the run is a rollback to a version that has worked.
    pub(crate) has_worked: bool,
    /// The groups in which a working node has the new file already.
    pub(crate) proven: BTreeSet<GroupName>,
    pub(crate) safeguards: Safeguards,
    pub(crate) progress: Mutex<Progress>,
}

pub(crate) struct GroupRules {
    pub(crate) group: GroupName,
    /// A group needs only groups of lower levels.
    pub(crate) level: usize,
    pub(crate) batch_max: usize,
    pub(crate) is_one_at_a_time: bool,
    pub(crate) confirm_within: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// The node works, and waits for its batch.
    Batched,
    /// An earlier rollout has failed or was killed on the node, or the node is stopped, so it goes first.
    Pending,
    /// The node changes at the same time as others, and so goes first too.
    Together,
    /// The node did not work before. Unless it is `degraded`, it is in no batch, and its failure stops none.
    Repair,
}

/// How the rollout guards the edit of one node.
pub(crate) struct GuardedChange {
    pub(crate) role: Role,
    pub(crate) confirm_within: Duration,
    /// How long the first node is watched. `None` if the edit runs no command, and reloads or restarts nothing.
    pub(crate) watch: Option<Duration>,
    /// Why it must not be reverted.
    pub(crate) obstacle: Option<String>,
    /// A script that must succeed before a revert.
    pub(crate) check: Option<Redacted<String>>,
    pub(crate) revocation: Option<Revocation>,
    /// Set for a repair of a node that waits for a batch.
    pub(crate) degraded: Option<Degraded>,
    pub(crate) notices: Vec<Notice>,
}

#[derive(Default)]
pub(crate) struct Degraded {
    /// Only its record says that it has failed, as after a run during which it was off.
    pub(super) is_healthy: bool,
    /// The former checks that passed before the edit.
    pub(super) passing: Vec<Check>,
    /// The new checks, without those that failed before.
    pub(super) expected: Vec<Check>,
}

/// Something that a revert cannot take back, or takes back against the purpose of the edit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Notice {
    /// The `undo` of this step does not run on a machine with protected data.
    HeldUndo(String),
    /// The old sudo rights of this user or file end before the new ones are given.
    InterruptedSudo(String),
    /// A revert does not give back the access of these users and files.
    Ended(Vec<String>),
    /// A revert gives back removed entries of this file.
    Returning(String),
}

/// A document that ends access, with guesses for addresses that are not known yet.
pub(crate) struct Revocation {
    pub(crate) document: Redacted<String>,
    pub(crate) hash: String,
    /// Whether files or settings of accounts have to change for it.
    pub(crate) needs_steps: bool,
}

pub(crate) struct Former {
    pub(crate) checks: Vec<Check>,
    pub(crate) outside: Option<ExternalChecks>,
    pub(crate) access_programs: Vec<String>,
    pub(crate) certificates: Option<Vec<muster_api::certificates::CertificateDefinition>>,
    /// The settings of the gossip, if the edit changes them.
    pub(crate) place: Option<GossipConfig>,
    pub(crate) provider_settings: Option<Tree>,
}

#[derive(Default)]
pub(crate) struct Progress {
    /// The node at which the rollout has stopped.
    pub(crate) failed: Option<NodeName>,
    /// The nodes that have become ready with the edit.
    pub(crate) passed: BTreeSet<NodeName>,
    /// The nodes that a rollback leaves behind.
    pub(crate) skipped: BTreeSet<NodeName>,
    /// The groups whose first node has been watched.
    pub(crate) watched: BTreeSet<GroupName>,
    /// The nodes that are checked again at the end, with their units when they passed.
    pub(crate) units: BTreeMap<NodeName, muster_api::TouchedUnits>,
    /// The nodes on which a new log-in has worked while they waited.
    pub(crate) logins: BTreeSet<NodeName>,
    /// Why nodes have failed after the last batch.
    pub(crate) late_failures: BTreeMap<NodeName, String>,
    /// The trials that wait for their confirmation.
    pub(crate) open: BTreeMap<NodeName, OpenTrial>,
}

#[derive(Clone, Copy)]
pub(crate) struct OpenTrial {
    pub(crate) address: IpAddr,
    /// Whether a new log-in to the machine worked before the change, and so has to work after it.
    pub(crate) needs_login: bool,
}

impl Rollout {
    /// The node's change, until it has become ready with it.
    pub(crate) fn due(&self, node: &NodeName) -> Option<&GuardedChange> {
        self.edits.get(node).filter(|_| !self.progress.lock().passed.contains(node))
    }

    pub(crate) fn role(&self, node: &NodeName) -> Option<Role> {
        self.edits.get(node).map(|edit| edit.role)
    }

    /// Whether the node's failure stops the rollout.
    pub(crate) fn is_decisive(&self, node: &NodeName) -> bool {
        self.role(node).is_some_and(|role| role != Role::Repair) && !self.is_skipped(node)
    }

    /// Whether the run may go on without the node, should it fail.
    pub(crate) fn may_skip(&self, node: &NodeName) -> bool {
        self.has_worked && self.role(node).is_some_and(|role| role != Role::Together)
    }

    pub(crate) fn is_skipped(&self, node: &NodeName) -> bool {
        self.progress.lock().skipped.contains(node)
    }

    pub(crate) fn open_trial(&self, node: &NodeName) -> Option<OpenTrial> {
        self.progress.lock().open.get(node).copied()
    }

    pub(crate) fn failed(&self) -> Option<NodeName> {
        self.progress.lock().failed.clone()
    }

    pub(crate) fn stop_at(&self, node: &NodeName) {
        self.progress.lock().failed.get_or_insert_with(|| node.clone());
    }
}
