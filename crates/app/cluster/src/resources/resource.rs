//! Defines the inputs, plans and orders of the kinds of resources outside the engine.

use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use muster_api::StatusDocument;
use muster_app::error::Failure;
use muster_engine::compile::{Compiled, OtherAddresses};
use muster_engine::{Engine, Extent, Layer};
use muster_plan::{Plan, ResourceChange, ResourceVerb, Risk};
use muster_store::ClusterRecord;
use muster_types::{NodeName, ResourceKind};
use tokio_util::sync::CancellationToken;

use crate::context::Context;
use crate::hosts::Hosts;
use crate::open::{ClusterFile, Opened};
use crate::services::ServicePlan;

/// The layer of the kinds that change before or after the engine's work on nodes. Orders may keep what lives for `'a`.
pub(super) struct AroundNodes<'a, 'p>(PhantomData<&'p &'a ()>);

impl<'a, 'p> Layer for AroundNodes<'a, 'p> {
    type PlanInputs = &'p PlanInputs<'a, 'p>;
    type Plan = ResourcePlan<'a>;
    type Error = Failure;
    type RemovalInputs = &'p RemovalInputs<'a, 'p>;
    type Removal = ResourcePlan<'a>;
    type HealthInputs = HealthInputs<'p>;
    type Health = Result<(), Failure>;
}

/// The steps that carry out the entries of one kind.
#[async_trait]
pub(super) trait Orders: Send + Sync {
    /// Is called once for each stage.
    async fn apply(&self, stage: Stage, execution: &mut Execution<'_>) -> Result<(), Failure>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    BeforeNodes,
    AfterNodes,
}

pub(crate) struct PlanInputs<'a, 'p> {
    pub(crate) cluster: &'a ClusterFile,
    pub(crate) context: &'a Context,
    pub(crate) hosts: Option<Arc<Hosts<'a>>>,
    pub(crate) extent: Extent,
    pub(crate) engine: &'p Engine,
    pub(crate) nodes: &'p Plan,
    /// The addresses that existing nodes get in the run.
    pub(crate) moved: BTreeMap<NodeName, Vec<IpAddr>>,
    pub(crate) other_addresses: BTreeMap<NodeName, OtherAddresses>,
    /// The files, trees and folders of software that change on existing nodes.
    pub(crate) changed_paths: BTreeMap<NodeName, BTreeSet<String>>,
    /// The file of the last `up`; `None` for a new cluster.
    pub(crate) applied: Option<&'p Compiled>,
}

pub(crate) struct RemovalInputs<'a, 'p> {
    pub(crate) opened: &'a Opened,
    pub(crate) context: &'a Context,
    /// Existing hosts keep the changes of the cluster.
    pub(crate) keeps_files: bool,
    /// Nobody reads the output of the run.
    pub(crate) is_unattended: bool,
    /// The file of the last `up`, if a preview could read it.
    pub(crate) applied: Option<&'p Compiled>,
}

pub(crate) struct HealthInputs<'a> {
    /// It has the nodes, and each kind adds its conditions.
    pub(crate) status: &'a mut StatusDocument,
    pub(crate) opened: &'a Opened,
    pub(crate) cluster: &'a ClusterRecord,
    /// The file of the last `up`, if it can be read.
    pub(crate) applied: Option<&'a Compiled>,
    pub(crate) context: &'a Context,
}

/// Entries of one or more kinds, with their orders.
#[derive(Default)]
pub(crate) struct ResourcePlan<'a> {
    pub(crate) changes: Vec<ResourceChange>,
    /// Services also decide which nodes are replaced last.
    pub(crate) services: Option<ServicePlan>,
    pub(super) orders: Vec<Box<dyn Orders + 'a>>,
}

/// A run in progress.
pub(crate) struct Execution<'a> {
    pub(super) engine: &'a Engine,
    pub(super) token: CancellationToken,
    /// False after a failure that has been reported, and has not ended the run.
    pub(crate) is_complete: bool,
    /// A rollout has stopped or the plan was refused, so only those edits are still carried out that end access.
    pub(crate) has_stopped: bool,
    /// What remains on machines that outlive a removed cluster.
    pub(crate) remains: Vec<String>,
}

impl PlanInputs<'_, '_> {
    /// Whether the run applies edits of the file, which `start` does not.
    pub(super) fn applies_edits(&self) -> bool {
        self.extent != Extent::Nodes
    }
}

impl<'a> ResourcePlan<'a> {
    pub(super) fn of(changes: Vec<ResourceChange>) -> Self {
        Self { changes, ..Self::default() }
    }

    /// Entries that remove resources by their names, or one entry for all if these cannot be read.
    pub(super) fn removing(kind: ResourceKind, names: Result<BTreeSet<String>, Failure>, reason: &str) -> Self {
        let entry = |name: &str, reason: &str| {
            ResourceChange::new(ResourceVerb::Remove, kind, name, reason).with_risk(Risk::INTERRUPTS_WORK)
        };
        Self::of(match names {
            Ok(names) => names.iter().map(|name| entry(name, reason)).collect(),
            Err(failure) => vec![entry("*", &format!("they cannot be listed: {}", failure.message()))],
        })
    }

    pub(super) fn with_orders(mut self, orders: impl Orders + 'a) -> Self {
        self.orders.push(Box::new(orders));
        self
    }

    pub(super) fn append(&mut self, other: Self) {
        self.changes.extend(other.changes);
        self.services = self.services.take().or(other.services);
        self.orders.extend(other.orders);
    }

    pub(crate) async fn apply(&self, stage: Stage, execution: &mut Execution<'_>) -> Result<(), Failure> {
        for orders in &self.orders {
            orders.apply(stage, execution).await?;
        }
        Ok(())
    }
}

impl<'a> Execution<'a> {
    pub(crate) fn new(engine: &'a Engine, token: CancellationToken) -> Self {
        Self { engine, token, is_complete: true, has_stopped: false, remains: Vec::new() }
    }
}
