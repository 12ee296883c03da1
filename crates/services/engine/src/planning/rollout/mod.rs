//! Plans the rollout of a run: which nodes get an edit on trial, in which order, and what a revert needs.

mod excluded;
mod excused;
mod harmless;
pub(crate) mod notices;
mod other_nodes;
pub(crate) mod planner;
mod repairs;
pub(crate) mod vpn;
pub(crate) mod ways_in;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use muster_api::{Check, GossipConfig};
use muster_doc::Tree;
use muster_plan::rollout::{GroupRules, NodeRules, Role, Rules};
use muster_types::{GroupName, NodeName, Redacted};

use crate::compile::{Compiled, ExternalChecks};

/// The default has no nodes, and stands for a run without an edit.
#[derive(Default)]
pub(crate) struct RolloutPlan {
    /// Each group comes after those that it needs.
    pub(crate) groups: Vec<GroupRules>,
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
    has_worked: bool,
    /// The services that ran when the plan was made, by their names in the catalog.
    pub(crate) services: BTreeMap<String, WatchedService>,
    /// The unchanged nodes that need an edited group, and were healthy.
    pub(crate) dependents: BTreeSet<NodeName>,
    /// The nodes whose removal waits for the result of the rollout.
    pub(crate) removals: BTreeSet<NodeName>,
    /// The sets of nodes that change together, and in which a check can refuse a revert.
    pub(crate) checked_sets: Vec<BTreeSet<NodeName>>,
    /// The nodes that refuse a plan which runs only because it ends access, each with its reason.
    pub(crate) refusals: BTreeMap<NodeName, String>,
    /// The nodes that such a plan leaves as they are.
    pub(crate) held: BTreeSet<NodeName>,
}

/// How the rollout guards the edit of one node.
pub(crate) struct GuardedChange {
    group: GroupName,
    pub(crate) role: Role,
    /// How long the first node is watched. `None` if the edit runs no command, and reloads or restarts nothing.
    pub(crate) watch: Option<Duration>,
    /// Why it must not be reverted.
    pub(crate) obstacle: Option<String>,
    /// A script that must succeed before a revert.
    pub(crate) check: Option<Redacted<String>>,
    pub(crate) revocation: Option<Revocation>,
    /// Set for a repair that waits for a batch.
    pub(crate) repair: Option<RepairChecks>,
    /// See [`NodeRules::harmless_files`].
    harmless_files: Option<BTreeSet<String>>,
    notices: Vec<Notice>,
}

/// The checks that judge an edit on a node which fails some of them already.
#[derive(Default)]
pub(crate) struct RepairChecks {
    /// Only its record says that it has failed, as after a run during which it was off.
    is_healthy: bool,
    /// The former checks that passed before the edit.
    pub(crate) passing: Vec<Check>,
    /// The new checks, without those that failed before.
    pub(crate) expected: Vec<Check>,
}

/// Something that a revert cannot take back, or takes back against the purpose of the edit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Notice {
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

/// How a rollout judges a service on a node that it has changed.
#[derive(Debug, Clone, Copy)]
pub struct WatchedService {
    /// The service must run for this long without a restart.
    pub watch: Duration,
    /// The longest time for a restart, which a reload may cause on purpose.
    pub restart: Duration,
}

impl RolloutPlan {
    /// Whether a failure would stop the rollout.
    pub(crate) fn has_batches(&self) -> bool {
        self.groups.iter().any(|group| !group.batches.is_empty())
    }

    /// The part that the state machine decides by.
    pub(crate) fn rules(&self) -> Rules {
        let rules = |(node, edit): (&NodeName, &GuardedChange)| {
            let rules = NodeRules {
                group: edit.group.clone(),
                role: edit.role,
                was_failing: edit.was_failing(),
                ends_access: edit.revocation.is_some(),
                reverts_with_others: self.checked_sets.iter().any(|set| set.contains(node)),
                harmless_files: edit.harmless_files.clone(),
            };
            (node.clone(), rules)
        };
        Rules {
            nodes: self.edits.iter().map(rules).collect(),
            groups: self.groups.clone(),
            is_rollback: self.has_worked,
            refusing: self.refusals.keys().next().cloned(),
        }
    }

    fn role(&self, node: &NodeName) -> Option<Role> {
        self.edits.get(node).map(|edit| edit.role)
    }

    /// Whether the node gets an edit that is no repair.
    fn is_decisive(&self, node: &NodeName) -> bool {
        self.role(node).is_some_and(|role| role != Role::Repair)
    }
}

impl GuardedChange {
    pub(crate) fn was_failing(&self) -> bool {
        self.role == Role::Repair && self.repair.as_ref().is_none_or(|checks| !checks.is_healthy)
    }

    fn has_batch(&self) -> bool {
        self.role != Role::Repair || self.repair.is_some()
    }
}
