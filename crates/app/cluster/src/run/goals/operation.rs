//! Drains, resumes, stops, reboots, updates or upgrades nodes, after their services have moved away.

use std::collections::BTreeSet;

use muster_app::error::Failure;
use muster_engine::{Engine, Exit, NodeOperation, NodeOrder, Overrides, PreparedOperation, Rounds};
use muster_types::NodeName;

use super::{Finished, Initiator};
use crate::context::Context;
use crate::guards::Findings;
use crate::open::{ClusterFile, Opened};
use crate::run::runner::Runner;
use crate::services::{self, Absence, PlannedWork, fencing};

/// An operation on named nodes.
pub struct OperationGoal<'a> {
    pub cluster: &'a ClusterFile,
    pub order: NodeOrder<'a>,
    /// The sizes of groups, if a repair that changes them follows.
    pub overrides: Overrides,
    pub initiator: Initiator,
}

pub(in crate::run) struct OperationPlan<'a> {
    goal: OperationGoal<'a>,
    prepared: PreparedOperation,
    evacuation: Evacuation,
}

/// How services leave the nodes.
enum Evacuation {
    None,
    AtOnce(Vec<NodeName>, Absence),
    BeforeEachBatch(Vec<Vec<NodeName>>),
}

impl<'a> OperationGoal<'a> {
    pub(in crate::run) async fn plan(self, engine: &Engine, context: &Context) -> Result<OperationPlan<'a>, Failure> {
        let evacuation = Box::pin(self.evacuation(engine, context)).await?;
        let prepared = engine.plan_operation(&self.cluster.compiled, self.order, &self.overrides).await?;
        Ok(OperationPlan { goal: self, prepared, evacuation })
    }

    async fn evacuation(&self, engine: &Engine, context: &Context) -> Result<Evacuation, Failure> {
        let opened = &self.cluster.opened;
        let NodeOrder { operation, nodes } = self.order;
        // Healing skips the drain hooks of a broken node, but only a user may let its services be killed.
        let is_skipped = self.initiator == Initiator::User && !engine.drains();
        if is_skipped || !services::exist(&opened.name, context) {
            return Ok(Evacuation::None);
        }

        if operation.is_deferred() {
            let message = "the cluster has services, which nothing would move before a node restarts by itself";
            return Err(Failure::usage(
                message,
                "omit `--when-idle`, or add `--no-drain` if they may stop with the node",
            ));
        }

        Ok(match (operation, engine.policy().batch) {
            (NodeOperation::Resume, _) => Evacuation::None,
            (NodeOperation::Drain, _) => Evacuation::AtOnce(Vec::from_iter(nodes.clone()), Absence::Drain),
            (NodeOperation::Stop, _) => Evacuation::AtOnce(stoppable(opened, nodes).await?, Absence::Downtime),
            (_, None) => Evacuation::AtOnce(Vec::from_iter(nodes.clone()), Absence::Downtime),
            (_, Some(batch)) => {
                Evacuation::BeforeEachBatch(PlannedWork::new(opened, context).batches(nodes, batch).await?)
            }
        })
    }
}

impl OperationPlan<'_> {
    pub(in crate::run) fn findings(&self) -> Findings<'_> {
        Findings { newer_owner: self.prepared.newer_owner(), ..Findings::default() }
    }

    pub(in crate::run) async fn execute(self, runner: &mut Runner<'_>) -> Result<Finished, Failure> {
        let ClusterFile { compiled, opened } = self.goal.cluster;
        let NodeOrder { operation, nodes } = self.goal.order;
        let context = runner.context;
        let work = PlannedWork::new(opened, context);

        let mut rounds: Option<(&[Vec<NodeName>], &dyn Rounds)> = None;
        match &self.evacuation {
            Evacuation::None => {}
            Evacuation::AtOnce(nodes, absence) => {
                runner.token.run_until_cancelled(work.vacate_or_cancel(nodes, *absence)).await.transpose()?;
            }
            Evacuation::BeforeEachBatch(batches) => rounds = Some((batches, &work)),
        }
        let result = runner.operate(compiled, self.prepared, rounds).await;

        if self.goal.initiator == Initiator::Automation {
            // Nobody runs the command again, so services may return to the nodes also after an error or interruption.
            services::after_nodes_changed(opened, context).await;
            return Ok(Finished::of(result?));
        }
        let outcome = result?;
        let is_done = outcome.exit == Exit::Done;
        let is_drained = operation == NodeOperation::Drain && is_done && runner.engine.drains();
        let finishing = async {
            if operation == NodeOperation::Stop && services::exist(&opened.name, context) {
                services::warn(fencing::confirm_stopped(opened, nodes, context).await.map(drop), context);
            }
            if !is_drained {
                services::after_nodes_changed(opened, context).await;
            }
            // Services may take long to start, and fencing needs the lease.
            services::warn(runner.engine.release().await.map_err(Failure::from), context);
            !operation.restarts() || !is_done || work.finish().await
        };
        let is_complete = runner.token.run_until_cancelled(Box::pin(finishing)).await != Some(false);
        Ok(Finished { is_complete, ..Finished::of(outcome) })
    }
}

/// Nodes that their provider will refuse to stop keep their services.
async fn stoppable(opened: &Opened, nodes: &BTreeSet<NodeName>) -> Result<Vec<NodeName>, Failure> {
    let mut nodes = nodes.clone();
    for record in opened.nodes().await? {
        if record.machine.is_some_and(|machine| opened.providers.of(&machine).capabilities().power_off.is_none()) {
            nodes.remove(&record.name);
        }
    }
    Ok(Vec::from_iter(nodes))
}
