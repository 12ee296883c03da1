//! Defines what the engine asks of each kind of resource.

use std::collections::BTreeSet;

use async_trait::async_trait;
use muster_api::{Condition, HealthState, NodeStatus};
use muster_plan::{CloudSummary, Plan, ResourceChange};
use muster_store::NodeRecord;
use muster_types::NodeName;

use super::orders::Orders;
use crate::agents::link::Replies;
use crate::compile::{Compiled, DesiredNode};
use crate::inspect::observe::Observation;
use crate::members::vpn::INVITED;
use crate::planning::prepared::Prepared;
use crate::providers::SelectedProvider;
use crate::{DesiredState, Engine, EngineConfig, EngineError};

/// No method changes anything: only the `Orders` of a plan do.
#[async_trait]
pub(super) trait Resource: Sync {
    /// What a plan needs to know besides the machines, records and answers of agents in its inputs.
    type Seen: Send;

    /// Asks providers, hosts and agents.
    async fn observe(&self, inputs: PlanInputs<'_>) -> Result<Self::Seen, EngineError>;

    /// Compares the observation with the file, and asks nobody.
    fn plan(&self, inputs: PlanInputs<'_>, seen: Self::Seen) -> Result<ResourcePlan, EngineError>;

    /// Lists what goes with the cluster. What cannot be observed gets an entry too, and never prevents the removal.
    /// The entries need no orders: providers remove these resources with the machines, or in `release`.
    async fn plan_removal(&self, inputs: RemovalInputs<'_>) -> Vec<ResourceChange>;

    /// Observes the resources within a few seconds, and judges their health.
    async fn conditions(&self, inputs: HealthInputs<'_>) -> Vec<Condition>;
}

/// A `Resource` without the type of its observation, so that all kinds fit into one list.
#[async_trait]
pub(super) trait AnyResource: Sync {
    async fn observe_and_plan(&self, inputs: PlanInputs<'_>) -> Result<ResourcePlan, EngineError>;
    async fn removal(&self, inputs: RemovalInputs<'_>) -> Vec<ResourceChange>;
    async fn health(&self, inputs: HealthInputs<'_>) -> Vec<Condition>;
}

#[async_trait]
impl<R: Resource> AnyResource for R {
    async fn observe_and_plan(&self, inputs: PlanInputs<'_>) -> Result<ResourcePlan, EngineError> {
        let seen = self.observe(inputs).await?;
        self.plan(inputs, seen)
    }

    async fn removal(&self, inputs: RemovalInputs<'_>) -> Vec<ResourceChange> {
        self.plan_removal(inputs).await
    }

    async fn health(&self, inputs: HealthInputs<'_>) -> Vec<Condition> {
        self.conditions(inputs).await
    }
}

#[derive(Clone, Copy)]
pub(super) struct PlanInputs<'a> {
    pub(super) engine: &'a Engine,
    pub(super) desired_state: &'a dyn DesiredState,
    /// The plan for the nodes.
    pub(super) prepared: &'a Prepared,
}

#[derive(Default)]
pub(super) struct ResourcePlan {
    pub(super) changes: Vec<ResourceChange>,
    pub(super) warnings: Vec<String>,
    /// See `Prepared::lasting_warnings`.
    pub(super) lasting_warnings: Vec<String>,
    pub(super) clouds: Vec<CloudSummary>,
    /// `None` for a kind whose entries the steps of nodes carry out.
    pub(super) orders: Option<Box<dyn Orders>>,
}

#[derive(Clone, Copy)]
pub(crate) struct RemovalInputs<'a> {
    pub(crate) config: &'a EngineConfig,
    pub(crate) observation: &'a Observation,
    /// The plan for the nodes.
    pub(crate) plan: &'a Plan,
    /// Only a preview waits for hosts and clouds to list single rules.
    pub(crate) is_preview: bool,
    /// The nodes of the applied file, if a preview could read it.
    pub(crate) desired: &'a [DesiredNode],
}

#[derive(Clone, Copy)]
pub(crate) struct HealthInputs<'a> {
    pub(crate) config: &'a EngineConfig,
    pub(crate) observation: &'a Observation,
    /// The providers that have not listed their machines.
    pub(crate) silent: &'a BTreeSet<String>,
    pub(crate) replies: &'a Replies,
    pub(crate) nodes: &'a [NodeStatus],
    pub(crate) node_conditions: &'a [Condition],
    /// The applied file, if it can be read.
    pub(crate) file: Option<&'a Compiled>,
    /// The nodes of that file, if their firewalls are to be read.
    pub(crate) firewalls_of: &'a [DesiredNode],
}

impl SelectedProvider {
    /// Whether its machines and their networks outlive the cluster.
    pub fn keeps_machines(&self) -> bool {
        let capabilities = self.capabilities();
        capabilities.existing_hosts.is_some() || capabilities.network_boot.is_some() || self.name() == INVITED
    }
}

impl ResourcePlan {
    pub(super) fn of(changes: Vec<ResourceChange>) -> Self {
        Self { changes, ..Self::default() }
    }
}

impl<'a> RemovalInputs<'a> {
    /// The nodes whose machines are deleted with their disks.
    pub(super) fn deleted(self) -> impl Iterator<Item = &'a NodeRecord> {
        self.plan.actions().iter().filter(|action| !action.extra).filter_map(move |action| {
            let provider = self.config.providers.of(action.machine.as_ref()?);
            self.observation.records.get(&action.node).filter(|_| !provider.keeps_machines())
        })
    }
}

impl HealthInputs<'_> {
    pub(super) fn state_of(&self, node: &NodeName) -> Option<HealthState> {
        self.node_conditions.iter().find(|condition| condition.name == node.as_str()).map(|condition| condition.state)
    }

    /// The state of rules that differ from the file, as they do while nodes join or leave.
    pub(super) fn state_of_difference(&self) -> HealthState {
        let is_changing = self.node_conditions.iter().any(|node| node.state == HealthState::Changing);
        if is_changing { HealthState::Changing } else { HealthState::Warning }
    }
}
