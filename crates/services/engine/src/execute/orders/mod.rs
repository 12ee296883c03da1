//! Carries out the orders for resources, each at its point of a run.

mod backups;
mod boot;
mod closings;
mod cloud;
mod firewall;
mod shared_files;
mod vpn;

use futures_util::future::BoxFuture;
use muster_plan::Plan;
use muster_types::NodeName;
use tokio_util::sync::CancellationToken;

use crate::EngineError;
use crate::compile::DesiredNode;
use crate::inspect::facts::Reports;
use crate::planning::orders::Orders;
use crate::planning::vpn::VpnPlan;
use crate::run::{Run, RunContext};

/// An interrupted round ends before `AfterNodes`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// No machine has been touched yet.
    Begin,
    BeforeNodes,
    AfterNodes,
    /// Nothing needs the old rules any more.
    End,
}

/// One pass over the nodes. All rounds of a run share the orders of its approved plan.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Round<'a> {
    Only,
    /// The first of two rounds leaves these nodes out.
    Without(&'a [NodeName]),
    /// The second one changes them.
    Last(&'a [NodeName]),
    /// A rollback, or the update of nodes that refer to changed ones.
    FollowUp,
}

/// The orders of a run in one of its rounds.
#[derive(Clone, Copy)]
pub(crate) struct RoundOrders<'a> {
    pub(crate) all: &'a [Orders],
    pub(crate) round: Round<'a>,
}

/// A round in progress.
pub(crate) struct Execution<'a> {
    pub(crate) context: RunContext<'a>,
    pub(crate) run: &'a Run<'a>,
    pub(crate) orders: RoundOrders<'a>,
    pub(crate) plan: &'a Plan,
    pub(crate) desired: &'a [DesiredNode],
    pub(crate) reports: Reports<'a>,
    /// Each round plans the addresses of its nodes anew.
    pub(crate) vpn: &'a VpnPlan,
    pub(crate) token: &'a CancellationToken,
}

impl Execution<'_> {
    /// Is called at each stage of each round, and makes the calls that are due then.
    pub(crate) async fn apply(&self, stage: Stage) -> Result<(), EngineError> {
        for orders in self.orders.all {
            let calls: BoxFuture<'_, Result<(), EngineError>> = match orders {
                Orders::Cloud(orders) => Box::pin(cloud::apply(orders, stage, self)),
                Orders::HostFirewalls(orders) => Box::pin(firewall::apply(orders, stage, self)),
                Orders::Vpn(orders) => Box::pin(orders.apply(stage, self)),
                Orders::Boot(orders) => Box::pin(orders.apply(stage, self)),
                Orders::SharedFiles(orders) => Box::pin(orders.apply(stage, self)),
                Orders::Repositories(orders) => Box::pin(orders.apply(stage, self)),
                Orders::Backups(orders) => Box::pin(orders.apply(stage, self)),
                Orders::Restores(orders) => Box::pin(orders.apply(stage, self)),
            };
            calls.await?;
        }
        Ok(())
    }

    /// Whether a call for a firewall is made now. Machines that leave may need the old rules until they are drained.
    pub(super) fn is_due(&self, stage: Stage, closes_access: bool) -> bool {
        let is_its_round = match self.orders.round {
            Round::Only => true,
            Round::Without(_) => !closes_access,
            Round::Last(_) => closes_access,
            Round::FollowUp => false,
        };

        // Nodes also need the old rules while they wait for their batch, and after a revert.
        let rollout = self.context.rollout;
        if closes_access && (self.plan.is_destructive() || rollout.plan.has_batches()) {
            return is_its_round && stage == Stage::End && rollout.failed().is_none();
        }
        is_its_round && stage == Stage::Begin
    }
}
