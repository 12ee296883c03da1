//! Runs an operation on nodes for a command: asks for passwords, takes the lease, and reports the outcome.

use std::collections::BTreeSet;

use muster_app::error::Failure;
use muster_app::outcome::RunEnd;
use muster_app::report::Report;
use muster_engine::{Drain, Exit, NodeOperation, NodeOrder, Overrides};
use muster_plan::{Batch, Policy};
use muster_types::NodeName;

use crate::context::Context;
use crate::file::ClusterFile;
use crate::lease;
use crate::open::EngineOptions;
use crate::run::{self, Consent, Goal, Initiator, OperationGoal, services};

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
pub async fn operate(request: OperationRequest, cluster: &ClusterFile, context: &Context) -> Result<RunEnd, Failure> {
    let OperationRequest { kind, nodes, again, drain, batch } = request;
    let opened = &cluster.opened;
    let reporter = &*context.reporter;
    if let Some(hosts) = opened.hosts(context).filter(|_| kind.restarts()) {
        hosts.ask_password(&[], &Vec::from_iter(nodes.clone())).await?;
    }

    let again = if kind.is_deferred() { format!("{again} --when-idle") } else { again };
    let interrupt = reporter.resumable(&again)?;
    let has_services = services::exist(&opened.name, context);
    let policy = Policy { batch, moves_services: has_services, ..Policy::default() };
    let orders = EngineOptions { policy, drain, ..EngineOptions::default() };
    let mut ready = opened.engine(&format!("node {}", kind.as_str()), orders)?;
    lease::take(&ready.engine, &opened.name, context).await?;

    let order = NodeOrder { operation: kind, nodes: &nodes };
    let goal =
        Goal::Operate(OperationGoal { cluster, order, overrides: Overrides::default(), initiator: Initiator::User });
    let finished = run::carry_out(&mut ready, goal, &Consent::default(), interrupt.token.clone(), context).await?;

    let status = interrupt.status().filter(|_| finished.outcome.exit != Exit::Done).unwrap_or(finished.status());
    let end = RunEnd::new(finished.outcome, status);
    reporter.report(Report::RunEnded { end: &end, operation: Some(kind) });
    Ok(end)
}
