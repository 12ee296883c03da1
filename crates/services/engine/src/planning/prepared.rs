//! Holds a plan with the state from which it was made, for the run that executes it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::ops::Deref;

use muster_plan::{Facts, Plan, ResourceChange, Verb};
use muster_recipe::System;
use muster_types::{Generation, NodeName};

use crate::agents::link::Replies;
use crate::compile::{Compiled, DesiredNode, OtherAddresses};
use crate::inspect::observe::Observation;
use crate::members::state::InitialState;
use crate::planning::change_rules::finding::Finding;
use crate::planning::change_rules::together::Together;
use crate::planning::edits::Edits;
use crate::planning::moves::Moves;
use crate::planning::orders::{Closings, Orders};
use crate::planning::overrides::Overrides;
use crate::planning::rollout::RolloutPlan;
use crate::planning::vpn::VpnPlan;
use crate::records::lineage::NewerOwner;

/// A plan with the orders for its entries. `Engine::up` consumes it.
pub struct Prepared {
    pub(crate) plan: Plan,
    /// The calls for its entries besides the nodes.
    pub(crate) orders: Vec<Orders>,
    pub(crate) rollout: Box<RolloutPlan>,
    pub(crate) vpn: VpnPlan,
    pub(crate) desired: Vec<DesiredNode>,
    pub(crate) observation: Observation,
    pub(crate) moves: Moves,
    pub(crate) known: InitialState,
    /// The overrides of this run, with which its later rounds are planned.
    pub(crate) requested: Overrides,
    /// The overrides of this run and earlier ones.
    pub(crate) overrides: Overrides,
    /// Whether the run selects only some nodes.
    pub(crate) is_partial: bool,
    pub(crate) facts: BTreeMap<NodeName, Facts>,
    pub(crate) replies: Replies,
    /// A run that a node has seen, and that this state lacks.
    pub(crate) unknown_run: Option<NewerOwner>,
    pub(crate) edits: Edits,
    pub(crate) together: Vec<Together>,
    pub(crate) survey_findings: Vec<(NodeName, Finding)>,
    pub(crate) warnings: Vec<String>,
    pub(crate) lasting_warnings: Vec<String>,
    /// Of nodes that it changes, if their configuration may depend on the system.
    pub(crate) systems: BTreeMap<NodeName, System>,
    /// Generation of the lease under which the plan was made. While it is held, no other process changes the cluster.
    pub(crate) generation: Option<Generation>,
}

impl Prepared {
    pub fn systems(&self) -> &BTreeMap<NodeName, System> {
        &self.systems
    }

    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// The nodes of the file that the plan creates or changes.
    pub(crate) fn changed_nodes(&self) -> Vec<&DesiredNode> {
        let changed = self.plan.actions().iter().filter(|action| !matches!(action.verb, Verb::Keep | Verb::Remove));
        let names: BTreeSet<&NodeName> = changed.map(|action| &action.node).collect();
        self.desired.iter().filter(|node| names.contains(&node.name)).collect()
    }

    /// The next addresses of the nodes that enter or leave a VPN, or move within it.
    pub fn moved_addresses(&self) -> BTreeMap<NodeName, Vec<IpAddr>> {
        let moving = self.observation.records.keys().filter(|node| self.vpn.moves(&self.observation, node));
        moving.filter_map(|node| Some((node.clone(), self.observation.machine(node)?.addresses.clone()))).collect()
    }

    /// The files, trees and folders of software that the plan changes on each machine that stays.
    pub fn changed_paths(&self) -> BTreeMap<NodeName, BTreeSet<String>> {
        let edited = self.edits.iter().filter(|(_, planned)| !planned.is_new && planned.edit.applied.is_some());
        edited.map(|(node, planned)| (node.clone(), planned.edit.changed_paths())).collect()
    }

    /// As the providers report them now; records have those of the last run that has changed the node.
    pub fn other_addresses(&self) -> BTreeMap<NodeName, OtherAddresses> {
        self.known.members.0.iter().map(|(node, member)| (node.clone(), member.values.addresses)).collect()
    }

    /// What the user should know about the plan.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The same for warnings that are about the cluster, and would be alike for any edit.
    pub fn lasting_warnings(&self) -> &[String] {
        &self.lasting_warnings
    }

    /// Adds entries whose orders the caller holds.
    pub fn with_changes(self, changes: Vec<ResourceChange>) -> Self {
        Self { plan: self.plan.with_changes(changes), ..self }
    }

    /// See `Plan::bound_to`.
    pub fn bound_to(self, content: String, from_version: Option<u64>) -> Self {
        Self { plan: self.plan.bound_to(content, from_version), ..self }
    }

    /// Names the ports that answer without a login. Its text leaves out those of the file `known`.
    pub fn with_open_ports(self, file: &Compiled, known: Option<&Compiled>) -> Self {
        let ports = file.open_ports_with(self.edits.guessed_members());
        let known = known.map(Compiled::open_ports).unwrap_or_default();
        Self { plan: self.plan.with_open_ports(ports, known), ..self }
    }
}

impl Deref for Prepared {
    type Target = Plan;

    fn deref(&self) -> &Plan {
        &self.plan
    }
}

impl fmt::Display for Prepared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.plan, f)
    }
}

impl fmt::Debug for Prepared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Prepared").field("plan", &self.plan).finish_non_exhaustive()
    }
}

impl Prepared {
    /// Takes the removals of rules out of a run in which nodes enter or leave a VPN.
    pub fn defer_closings(&mut self) -> Closings {
        let mut closings = Closings::default();
        let is_ending = self.vpn.is_used() && self.vpn.wanted.is_none();
        if is_ending || self.desired.iter().any(|node| self.vpn.moves(&self.observation, &node.name)) {
            for orders in &mut self.orders {
                orders.move_closings(&mut closings);
            }
        }
        closings
    }
}
