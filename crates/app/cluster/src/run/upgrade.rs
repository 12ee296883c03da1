//! Upgrades the agents of a cluster before a run, and decides which consent still holds for the plan that is made afterwards.

use std::collections::{BTreeMap, BTreeSet};

use muster_app::code::ErrorCode;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::outcome::RunEnd;
use muster_engine::{AgentUpgrade, Drain, Extent, NodeOperation, Restart};
use muster_plan::{Batch, Plan, Policy};
use muster_types::upgrade::RELEASE;
use muster_types::{NodeName, fold};

use crate::agents::gossip;
use crate::context::Context;
use crate::guards::{Consent, Question};
use crate::open::{ClusterFile, EngineOptions, cluster_file};
use crate::resources::learning;
use crate::run::node_operations::{self, OperationRequest};
use crate::run::{self, FileGoal, Goal};
use crate::services;
use crate::state::lease;

/// Agents to upgrade, and how.
pub struct UpgradeRequest {
    pub upgrades: Vec<AgentUpgrade>,
    /// The command that resumes this one after an interruption.
    pub again: String,
    pub drain: Drain,
    /// The nodes of each round after the first. `None`: as many as is safe.
    pub batch: Option<Batch>,
}

/// Upgrades the agents, and stops at the first failure. `cluster` has the file that the nodes run with.
pub async fn carry_out(request: &UpgradeRequest, cluster: &ClusterFile, context: &Context) -> Result<RunEnd, Failure> {
    let (together, in_turn): (Vec<_>, Vec<_>) =
        request.upgrades.iter().partition(|it| it.restart == Restart::Supervisor);
    let operation = |kind, upgrades: &[&AgentUpgrade], batch| OperationRequest {
        kind,
        nodes: upgrades.iter().map(|upgrade| upgrade.node.clone()).collect(),
        again: request.again.clone(),
        drain: request.drain,
        batch,
    };

    // Services need the other nodes while the agent of one restarts.
    let batch = request.batch.or(services::exist(&cluster.opened.name, context).then_some(Batch::Nodes(1)));
    let upgrade = operation(NodeOperation::Upgrade, &in_turn, batch);
    let mut end = Box::pin(node_operations::carry_out(upgrade, cluster, context)).await?;
    if end.status() == ExitStatus::DONE && !together.is_empty() {
        let earlier = end.outcome.nodes;
        end = Box::pin(restart_together(operation(NodeOperation::Stop, &together, None), cluster, context)).await?;
        end.outcome.nodes.splice(0..0, earlier);
    }

    if end.status() == ExitStatus::DONE && !learning::unasked(&cluster.opened.name, context)?.is_empty() {
        // The state was restored while the agents could not be asked for these keys.
        Box::pin(gossip::recover_gossip_keys(&cluster.opened, context)).await?;
    }
    Ok(end)
}

/// The same at the beginning of a run that is to apply another file.
pub(super) async fn before_run(
    request: &UpgradeRequest,
    cluster: &ClusterFile,
    context: &Context,
) -> Result<RunEnd, Failure> {
    let opened = &cluster.opened;
    let mut applied = None;
    if let Some(record) = opened.store.cluster(&opened.name).await? {
        applied = cluster_file::look_at_saved(&record, context).await;
    }
    let applied = applied.map(|compiled| ClusterFile { compiled, opened: opened.clone() });

    let end = Box::pin(carry_out(request, applied.as_ref().unwrap_or(cluster), context)).await?;
    if end.status() == ExitStatus::DONE {
        let nodes: Vec<NodeName> = request.upgrades.iter().map(|upgrade| upgrade.node.clone()).collect();
        context.reporter.notice(&format!("The agents of {} have release {RELEASE} now.", fold(&nodes)));
    }
    Ok(end)
}

/// Stops the nodes, which lets their provider replace its supervisor, and starts them again.
async fn restart_together(stop: OperationRequest, cluster: &ClusterFile, context: &Context) -> Result<RunEnd, Failure> {
    let (again, drain) = (stop.again.clone(), stop.drain);
    let stopped = Box::pin(node_operations::carry_out(stop, cluster, context)).await?;
    if stopped.status() != ExitStatus::DONE {
        context.reporter.hint("`muster start` starts the nodes that have stopped");
        return Ok(stopped);
    }

    let nodes = stopped.outcome.nodes.iter().map(|node| node.name.clone()).collect();
    let policy = Policy { only: Some(nodes), spare: true, ..Policy::default() };
    let mut ready = cluster.opened.engine("start", EngineOptions { policy, drain, ..EngineOptions::default() })?;
    lease::take(&ready.engine, &cluster.opened.name, context).await?;
    let interrupt = context.reporter.resumable(&again)?;
    let goal = Goal::Apply(FileGoal { extent: Extent::Nodes, ..FileGoal::whole(cluster) });
    let finished = run::carry_out(&mut ready, goal, &Consent::default(), interrupt.token.clone(), context).await?;
    ready.engine.release().await?;
    let status = finished.status();
    Ok(RunEnd::new(finished.outcome, status))
}

/// Adapts the consent to `approved` to the plan that was made after its upgrades. New risks need a new answer, and a reviewed
/// plan covers no new entry at all.
pub(super) fn carry_over(consent: &mut Consent, approved: &Plan, plan: &Plan, policy: &Policy) -> Result<(), Failure> {
    let growth = plan.growth_since(approved);
    let was_reviewed = consent.reviewed_hash.take().is_some() | consent.saved_plan.take().is_some();
    if was_reviewed && !growth.entries.is_empty() {
        let message = format!("the agents are upgraded, but the plan would now also {}", growth.entries.join(", "));
        let failure = Failure::new(message, "review it again: `muster plan --diff`", ExitStatus::FAILED);
        return Err(failure.because(ErrorCode::PlanChanged));
    }

    consent.answered.retain(|question| !matches!(question, Question::Risks(_)));
    consent.answered.extend(was_reviewed.then_some(Question::Undo));
    if !growth.has_risks {
        consent.answered.extend(plan.consent(&policy.allow_destroy).question.map(Question::Risks));
    }
    Ok(())
}

/// The failure of a run that has not got past its upgrades. `losing`: the users whose access the run was to end, by node.
pub(super) fn stopped_run(losing: &BTreeMap<NodeName, BTreeSet<String>>) -> Failure {
    let mut by_users: BTreeMap<&BTreeSet<String>, Vec<NodeName>> = BTreeMap::new();
    for (node, users) in losing {
        by_users.entry(users).or_default().push(node.clone());
    }
    let mut lines =
        vec!["the upgrade of the agents has not succeeded, so the rest of the plan was not carried out".to_owned()];
    lines.extend(
        by_users.iter().map(|(users, nodes)| format!("  {} remains on {}", removed_access(users), fold(nodes))),
    );
    let hint = "repair the node and run the command again, or leave the node out: `muster up --limit '!NODE'`";
    Failure::new(lines.join("\n"), hint, ExitStatus::FAILED)
}

/// `users` is empty if they are unknown.
pub(super) fn removed_access(users: &BTreeSet<String>) -> String {
    if users.is_empty() {
        return "removed access".to_owned();
    }
    format!("the removed access of {}", users.iter().map(String::as_str).collect::<Vec<_>>().join(", "))
}
