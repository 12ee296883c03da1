//! Drains, resumes, stops, reboots, updates or upgrades nodes.

use std::collections::BTreeSet;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::report::Report;
use muster_engine::{Drain, Exit, NodeOperation, NodeOrder};
use muster_plan::{Batch, Policy};
use muster_types::NodeName;

use crate::context::Context;
use crate::file::ClusterFile;
use crate::lease;
use crate::open::{EngineOptions, Opened, Ready};
use crate::run::services::{self, Absence, PlannedWork, fencing};

/// What to do with which nodes.
pub struct OperationRequest {
    pub kind: NodeOperation,
    pub nodes: BTreeSet<NodeName>,
    /// The command that resumes this one after an interruption.
    pub again: String,
    pub drain: Drain,
    /// `None`: all nodes at once.
    pub batch: Option<Batch>,
}

/// Reports the events and the outcome of the run.
pub async fn operate(
    request: OperationRequest,
    cluster: &ClusterFile,
    context: &Context,
) -> Result<ExitStatus, Failure> {
    let OperationRequest { kind, nodes, again, drain, batch } = request;
    let ClusterFile { compiled, opened } = cluster;
    let reporter = &*context.reporter;
    if let Some(hosts) = opened.hosts(context).filter(|_| kind.restarts()) {
        hosts.ask_password(&[], &Vec::from_iter(nodes.clone())).await?;
    }
    let interrupt = reporter.resumable(&again)?;
    let has_services = services::exist(&opened.name, context);
    let policy = Policy { batch, moves_services: has_services, ..Policy::default() };
    let orders = EngineOptions { policy, drain, ..EngineOptions::default() };
    let Ready { engine, events } = opened.engine(&format!("node {}", kind.as_str()), orders)?;
    lease::take(&engine, &opened.name, context).await?;
    let (work, order) = (PlannedWork::new(opened, context), NodeOrder { operation: kind, nodes: &nodes });
    let mut batches = None;
    if has_services && drain != Drain::Skip {
        let preparing = Box::pin(prepare(&work, order, batch, opened));
        batches = interrupt.token.run_until_cancelled(preparing).await.transpose()?.flatten();
    }
    let working = async {
        let result = match &batches {
            Some(batches) => engine.operate_in_rounds(compiled, order, (batches, &work), interrupt.token.clone()).await,
            None => engine.operate(compiled, order, interrupt.token.clone()).await,
        };
        // The engine holds the sender of the event channel; dropping it ends the display.
        drop(engine);
        result
    };
    let (outcome, shown) = tokio::join!(working, context.reporter.follow(events, &context.paths));
    shown?;
    let outcome = outcome?;
    let finishing = async {
        if has_services && kind == NodeOperation::Stop {
            services::warn(fencing::confirm_stopped(opened, &nodes, context).await.map(drop), context);
        }
        if kind != NodeOperation::Drain || outcome.exit != Exit::Done || drain == Drain::Skip {
            services::after_nodes_changed(opened, context).await;
        }
        !kind.restarts() || outcome.exit != Exit::Done || work.finish().await
    };
    let are_running = interrupt.token.run_until_cancelled(Box::pin(finishing)).await != Some(false);
    reporter.report(Report::RunEnded { outcome: &outcome, operation: Some(kind) });
    let status = if are_running { ExitStatus(outcome.exit.code()) } else { ExitStatus::PARTLY };
    Ok(interrupt.status().filter(|_| outcome.exit != Exit::Done).unwrap_or(status))
}

/// Moves services off the nodes, or returns the batches before each of which that is done.
async fn prepare(
    work: &PlannedWork<'_>,
    order: NodeOrder<'_>,
    batch: Option<Batch>,
    opened: &Opened,
) -> Result<Option<Vec<Vec<NodeName>>>, Failure> {
    let mut nodes = order.nodes.clone();
    let absence = match (order.operation, batch) {
        (NodeOperation::Resume, _) => return Ok(None),
        (operation, Some(batch)) if operation.restarts() => {
            return work.batches(&nodes, batch).await.map(Some);
        }
        (NodeOperation::Drain, _) => Absence::Drain,
        _ => Absence::Downtime,
    };
    if order.operation == NodeOperation::Stop {
        // Nodes whose provider will refuse keep their services.
        for record in opened.nodes().await? {
            if record.machine.is_some_and(|machine| opened.providers.of(&machine).capabilities().power_off.is_none()) {
                nodes.remove(&record.name);
            }
        }
    }
    if !nodes.is_empty()
        && let Err(failure) = work.vacate(&Vec::from_iter(nodes), absence).await
    {
        work.cancel().await;
        return Err(failure);
    }
    Ok(None)
}
