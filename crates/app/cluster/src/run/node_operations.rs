//! Runs an operation on nodes for a command: asks for passwords, takes the lease, and reports the outcome.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::outcome::RunEnd;
use muster_app::report::Report;
use muster_engine::{Drain, Exit, NodeOperation, NodeOrder, Overrides};
use muster_plan::{Batch, Policy};
use muster_store::IntentAction;
use muster_types::NodeName;

use crate::context::Context;
use crate::controller::restart::{self, HostRestart};
use crate::guards::Consent;
use crate::open::{ClusterFile, EngineOptions};
use crate::run::{self, Goal, Initiator, OperationGoal};
use crate::services;
use crate::state::lease;

/// How long after an order to reboot this machine a process may still run.
const SHUTDOWN_MAX: Duration = Duration::from_mins(1);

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
    let kind = request.kind;
    let own = match kind {
        NodeOperation::Reboot | NodeOperation::Update => {
            restart::own_node(&cluster.opened.name, &request.nodes, context)?
        }
        _ => None,
    };
    let end = match own {
        Some(own) => Box::pin(with_own_host_last(request, own, cluster, context)).await?,
        None => Box::pin(carry_out(request, cluster, context)).await?,
    };
    context.reporter.report(Report::RunEnded { end: &end, operation: Some(kind) });
    Ok(end)
}

/// This process ends with a reboot of the controller's host. The controller then finishes the work.
async fn with_own_host_last(
    mut request: OperationRequest,
    own: NodeName,
    cluster: &ClusterFile,
    context: &Context,
) -> Result<RunEnd, Failure> {
    let opened = &cluster.opened;
    request.nodes.remove(&own);
    let last = OperationRequest { nodes: [own.clone()].into(), again: request.again.clone(), ..request };
    let mut others = Vec::new();
    if !request.nodes.is_empty() {
        context.reporter.notice(&format!("{own} goes last, because the controller runs there."));
        let end = Box::pin(carry_out(request, cluster, context)).await?;
        if end.status() != ExitStatus::DONE {
            context.reporter.notice(&format!("{own} was left unchanged."));
            return Ok(end);
        }
        others = end.outcome.nodes;
    }

    let (is_update, boot_id) = (last.kind == NodeOperation::Update, muster_sys::process::boot_id()?);
    HostRestart { cluster: opened.name.clone(), node: own.clone(), is_update, boot_id, result: None }.write(context)?;
    let result = Box::pin(carry_out(last, cluster, context)).await;
    let intents = opened.store.open_intents(&opened.name).await?;
    if intents.iter().any(|intent| intent.node == own && intent.action == IntentAction::Reboot) {
        // A host that is shutting down fails all requests, which says nothing about the reboot.
        tokio::time::sleep(SHUTDOWN_MAX).await;
    }
    HostRestart::remove(context)?;

    let mut end = result?;
    end.outcome.untouched = end.outcome.untouched.saturating_sub(others.len());
    end.outcome.nodes.splice(0..0, others);
    Ok(end)
}

pub(super) async fn carry_out(
    request: OperationRequest,
    cluster: &ClusterFile,
    context: &Context,
) -> Result<RunEnd, Failure> {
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
    Ok(RunEnd::new(finished.outcome, status))
}
