//! Powers off nodes on which a service may still be active, and lets their services start elsewhere.

use std::collections::BTreeSet;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_engine::{Engine, NodeOperation, NodeOrder, Overrides, PreparedOperation};
use muster_types::NodeName;

use super::{Finished, Initiator};
use crate::context::Context;
use crate::guards::Findings;
use crate::open::ClusterFile;
use crate::run::runner::Runner;
use crate::services::{ServiceClient, fencing};

/// The fencing of named nodes. Its engine must not drain.
pub struct FenceGoal<'a> {
    pub cluster: &'a ClusterFile,
    pub nodes: &'a BTreeSet<NodeName>,
    pub initiator: Initiator,
}

pub(in crate::run) struct FencePlan<'a> {
    goal: FenceGoal<'a>,
    prepared: PreparedOperation,
    loses_majority: bool,
}

impl<'a> FenceGoal<'a> {
    pub(in crate::run) async fn plan(self, engine: &Engine, context: &Context) -> Result<FencePlan<'a>, Failure> {
        let ClusterFile { compiled, opened } = self.cluster;
        // The controller has just asked the voters, and another round would delay the failover.
        let loses_majority = self.initiator == Initiator::User
            && !ServiceClient::look(opened, None, context).await?.has_majority_without(self.nodes)?;
        let order = NodeOrder { operation: NodeOperation::Stop, nodes: self.nodes };
        let prepared = engine.plan_operation(compiled, order, &Overrides::default()).await?;
        Ok(FencePlan { goal: self, prepared, loses_majority })
    }
}

impl FencePlan<'_> {
    pub(in crate::run) fn findings(&self) -> Findings<'_> {
        Findings {
            newer_owner: self.prepared.newer_owner(),
            loses_majority: self.loses_majority,
            ..Findings::default()
        }
    }

    pub(in crate::run) async fn execute(self, runner: &mut Runner<'_>) -> Result<Finished, Failure> {
        let FenceGoal { cluster, nodes, .. } = self.goal;
        let outcome = runner.operate(&cluster.compiled, self.prepared, None).await?;
        let off = fencing::confirm_stopped(&cluster.opened, nodes, runner.context).await?;

        let Some(left) = nodes.difference(&off).next() else { return Ok(Finished::of(outcome)) };
        let reason = outcome.nodes.iter().find(|node| node.name == *left).map_or("", |node| &node.reason);
        let message = format!("the provider does not confirm that {left} is off: {reason}");
        let hint = format!("switch it off by other means, then run `muster service fence {left} --already-off`");
        Err(Failure::new(message, hint, ExitStatus::FAILED))
    }
}
