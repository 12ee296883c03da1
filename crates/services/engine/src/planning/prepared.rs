//! Holds a plan with the state from which it was made, for the run that executes it.

use std::collections::BTreeMap;

use muster_plan::{Facts, Plan};
use muster_recipe::System;
use muster_types::{Generation, NodeName};

use crate::agents::link::Replies;
use crate::compile::DesiredNode;
use crate::inspect::observe::Observation;
use crate::members::state::InitialState;
use crate::members::vpn::plan::VpnPlan;
use crate::planning::overrides::Overrides;
use crate::resources::cloud::CloudOrder;
use crate::resources::network_boot::BootOrders;

pub(crate) struct Prepared {
    pub(crate) plan: Plan,
    /// The calls for its changes of firewall rules and other resources of clouds.
    pub(crate) cloud_orders: Vec<CloudOrder>,
    pub(crate) vpn: VpnPlan,
    /// `None` without a provider that boots machines from the network.
    pub(crate) boot_orders: Option<BootOrders>,
    pub(crate) desired: Vec<DesiredNode>,
    pub(crate) observation: Observation,
    pub(crate) known: InitialState,
    /// Of this run and earlier ones.
    pub(crate) overrides: Overrides,
    /// Whether the run selects only some nodes.
    pub(crate) is_partial: bool,
    pub(crate) facts: BTreeMap<NodeName, Facts>,
    pub(crate) replies: Replies,
    pub(crate) warnings: Vec<String>,
    /// Of nodes that it changes, if their recipes list systems.
    pub(crate) systems: BTreeMap<NodeName, System>,
    /// Generation of the lease under which the plan was made. While it is held, no other process changes the cluster.
    pub(crate) generation: Option<Generation>,
}
