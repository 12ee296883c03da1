//! Defines what a run and a status ask of each kind of resource, and the inputs of the kinds in the engine.

use std::collections::BTreeSet;
use std::marker::PhantomData;

use async_trait::async_trait;
use muster_api::{Condition, HealthState, NodeStatus};
use muster_plan::{CloudSummary, Plan, ResourceChange};
use muster_store::NodeRecord;
use muster_types::NodeName;

use crate::agents::link::Replies;
use crate::compile::{Compiled, DesiredNode};
use crate::inspect::observe::Observation;
use crate::planning::orders::Orders;
use crate::planning::prepared::Prepared;
use crate::{DesiredState, Engine, EngineConfig, EngineError};

/// One kind of resource, in the layer that carries out its changes. No method changes anything: only the orders of a plan do.
#[async_trait]
pub trait Resource<L: Layer>: Sync {
    /// What a plan needs to know besides its inputs.
    type Seen: Send;

    /// Asks the store, providers, hosts and agents.
    async fn observe(&self, inputs: L::PlanInputs) -> Result<Self::Seen, L::Error>
    where
        L: 'async_trait;

    /// Compares the observation with the file, and asks no machine.
    fn plan(&self, inputs: L::PlanInputs, seen: Self::Seen) -> Result<L::Plan, L::Error>;

    /// Lists what goes with the cluster. What cannot be observed gets an entry too, and never prevents the removal.
    async fn plan_removal(&self, inputs: L::RemovalInputs) -> L::Removal
    where
        L: 'async_trait;

    /// Observes the resources within a few seconds, and judges their health.
    async fn conditions(&self, inputs: L::HealthInputs) -> L::Health
    where
        L: 'async_trait;
}

/// The types that the kinds of one crate take and return. The engine cannot name those of its caller.
pub trait Layer {
    type PlanInputs: Copy + Send;
    type Plan;
    type Error;
    type RemovalInputs: Send;
    type Removal;
    type HealthInputs: Send;
    type Health;
}

/// A `Resource` without the type of its observation, so that all kinds of a layer fit into one list.
#[async_trait]
pub trait AnyResource<L: Layer>: Sync {
    async fn observe_and_plan(&self, inputs: L::PlanInputs) -> Result<L::Plan, L::Error>
    where
        L: 'async_trait;

    async fn removal(&self, inputs: L::RemovalInputs) -> L::Removal
    where
        L: 'async_trait;

    async fn health(&self, inputs: L::HealthInputs) -> L::Health
    where
        L: 'async_trait;
}

#[async_trait]
impl<L: Layer, R: Resource<L>> AnyResource<L> for R {
    async fn observe_and_plan(&self, inputs: L::PlanInputs) -> Result<L::Plan, L::Error>
    where
        L: 'async_trait,
    {
        let seen = self.observe(inputs).await?;
        self.plan(inputs, seen)
    }

    async fn removal(&self, inputs: L::RemovalInputs) -> L::Removal
    where
        L: 'async_trait,
    {
        self.plan_removal(inputs).await
    }

    async fn health(&self, inputs: L::HealthInputs) -> L::Health
    where
        L: 'async_trait,
    {
        self.conditions(inputs).await
    }
}

/// The layer of the kinds that change together with the nodes.
pub(super) struct WithNodes<'a>(PhantomData<&'a ()>);

impl<'a> Layer for WithNodes<'a> {
    type PlanInputs = PlanInputs<'a>;
    type Plan = ResourcePlan;
    type Error = EngineError;
    type RemovalInputs = RemovalInputs<'a>;
    /// The entries need no orders: providers remove these resources with the machines, or in `release`.
    type Removal = Vec<ResourceChange>;
    type HealthInputs = HealthInputs<'a>;
    type Health = Vec<Condition>;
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
    pub(super) orders: Option<Orders>,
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
