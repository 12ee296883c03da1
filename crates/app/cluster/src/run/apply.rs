//! Updates a cluster to match its file: takes the lease, plans, asks for confirmation, and executes.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::str::FromStr;
use std::time::Duration;

use muster_api::sentences::failure_before_continuing;
use muster_app::durations::{SHOWN_MIN, UsualDurations};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::outcome::RunEnd;
use muster_app::question::Question;
use muster_app::report::Report;
use muster_engine::{Drain, Engine, Extent, NodeOperation};
use muster_plan::{Plan, Policy};
use muster_store::ClusterRecord;
use muster_types::NodeName;

use crate::context::Context;
use crate::guards::plan_file::PlanFile;
use crate::guards::{Consent, Refusal};
use crate::open::{ClusterFile, EngineOptions, Opened};
use crate::resources::expiry::{check, pending, text};
use crate::run::planning::Orders;
use crate::run::scale::{RemovalOrder, Wanted};
use crate::run::upgrade::{self, UpgradeRequest};
use crate::run::{self, Approved, FileGoal, Goal, Progress, Proposal, remove};
use crate::select::choose_with_hosts;
use crate::services;
use crate::state::lease;
use crate::store::reaper;
use crate::versions::Undone;

/// How a plan is carried out.
#[derive(Debug, Clone)]
pub struct ApplyOptions {
    /// Maximum number of nodes to process in parallel.
    pub parallel: usize,
    pub allow_destroy: Vec<Losses>,
    /// Replaces the expiry of the file.
    pub expires: Option<Duration>,
    /// The hash that the plan must have.
    pub expect_plan: Option<String>,
    /// Irreversible steps run without a backup before them.
    pub skips_backup: bool,
    pub drain: Drain,
}

/// Machines that may be lost.
#[derive(Debug, Clone)]
pub enum Losses {
    Count(usize),
    Nodes(String),
}

impl FromStr for Losses {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(text.parse().map_or_else(|_| Self::Nodes(text.to_owned()), Self::Count))
    }
}

/// The changes that the caller requests in addition to the file.
pub struct ApplyRequest {
    pub command: &'static str,
    /// The command that resumes this one after an interruption.
    pub again: String,
    pub policy: Policy,
    pub extent: Extent,
    pub scale: Vec<Wanted>,
    pub victims: RemovalOrder,
    /// The saved plan, which must match the new one.
    pub kept: Option<PlanFile>,
    /// The file is the copy that the last `up` has saved.
    pub is_saved_file: bool,
    pub options: ApplyOptions,
}

impl ApplyRequest {
    /// Applies the file as it is.
    pub fn new(command: &'static str, again: String, extent: Extent, options: ApplyOptions) -> Self {
        let (policy, victims) = (Policy::default(), RemovalOrder::Highest);
        Self { command, again, policy, extent, scale: Vec::new(), victims, kept: None, is_saved_file: false, options }
    }
}

/// Reports the plan, the events and the outcome of the run. Returns `None` if the user declines.
///
/// A plan that upgrades agents is carried out only that far, and then made again: the new agents can say more about their nodes.
pub async fn apply(request: ApplyRequest, cluster: &ClusterFile, context: &Context) -> Result<Option<RunEnd>, Failure> {
    let opened = &cluster.opened;
    let options = request.options;
    let mut policy = Policy { allow_destroy: options.named_losses(cluster).await?, ..request.policy };
    policy.backups.skips_backup = options.skips_backup;
    let mut consent = Consent {
        yes: context.yes,
        answered: Vec::new(),
        removed_nodes: match &request.victims {
            RemovalOrder::Named(nodes) => nodes.clone(),
            _ => BTreeSet::new(),
        },
        scaled_groups: request.scale.iter().map(|wanted| wanted.group().clone()).collect(),
        losses_max: options.losses_max(),
        reviewed_hash: options.expect_plan,
        saved_plan: request.kept,
    };

    if request.extent != Extent::Nodes {
        services::wait_for_other_changes(opened, context).await?;
    }

    let batch = policy.batch;
    let engine_options = EngineOptions { parallel: options.parallel, policy, drain: options.drain };
    let mut ready = opened.engine(request.command, engine_options)?;
    let mut before_upgrade: Option<Plan> = None;
    let (approved, interrupt) = loop {
        let interrupt = context.reporter.resumable(&request.again)?;
        lease::take(&ready.engine, &opened.name, context).await?;
        let goal = FileGoal {
            cluster,
            extent: request.extent,
            scale: request.scale.clone(),
            victims: request.victims.clone(),
            expires: options.expires,
            is_saved_file: request.is_saved_file,
        };
        let proposal = run::plan(&ready.engine, Goal::Apply(goal), context).await?;
        if let Some((approved, plan)) = before_upgrade.as_ref().zip(proposal.plan()) {
            upgrade::carry_over(&mut consent, approved, plan, ready.engine.policy())?;
        }
        let Some(approved) = Box::pin(review(&ready.engine, proposal, &mut consent)).await? else {
            context.reporter.notice(if before_upgrade.is_some() {
                "Nothing else was changed."
            } else {
                "Nothing was changed."
            });
            return Ok(None);
        };
        // `execute` refuses further upgrades, so that agents which keep returning cannot hold the run for ever.
        let Some(first) = approved.upgrades().filter(|_| before_upgrade.is_none()) else { break (approved, interrupt) };

        let losing = first.losing_access(&ready.engine, context).await?;
        let upgrades = UpgradeRequest {
            upgrades: first.upgrades.clone(),
            again: request.again.clone(),
            drain: options.drain,
            batch,
        };
        before_upgrade = Some(first.prepared.plan().clone());
        drop((approved, interrupt));
        ready.engine.release().await?;
        let mut end = Box::pin(upgrade::before_run(&upgrades, cluster, context)).await?;
        if end.status() != ExitStatus::DONE {
            context.reporter.report(Report::RunEnded { end: &end, operation: Some(NodeOperation::Upgrade) });
            let failure = upgrade::stopped_run(&losing);
            context.reporter.report(Report::Failed(&failure));
            end.failure = Some(failure);
            return Ok(Some(end));
        }
    };
    let finished = run::execute(&mut ready, approved, Progress::Reported, interrupt.token.clone()).await?;

    let status = finished.status();
    let status = interrupt.status().filter(|_| status != ExitStatus::DONE).unwrap_or(status);
    let mut end = RunEnd { applied_version: finished.version, ..RunEnd::new(finished.outcome, status) };
    let has_other_failure = end.failure.is_some();
    end.failure = end.failure.or_else(|| failed_commands(&end.outcome.warnings));
    context.reporter.report(Report::RunEnded { end: &end, operation: None });
    if let Some(failure) = end.failure.as_ref().filter(|_| !has_other_failure) {
        context.reporter.problem(&failure.message(), failure.hint());
    }
    if let Err(failure) = report_expiry(opened, context).await {
        context.reporter.report(Report::Failed(&failure));
        end.failure = Some(failure);
    }
    // A second run of this process follows if the backups have brought secrets back.
    if !ready.engine.policy().backups.restore.is_empty() {
        ready.engine.release().await?;
    }
    Ok(Some(end))
}

/// Nodes with `keep_going` become ready after a failed command, but their run is no complete success.
fn failed_commands(warnings: &[String]) -> Option<Failure> {
    let mut failures = warnings.iter().filter_map(|warning| failure_before_continuing(warning));
    let first = failures.next()?;
    let message = match failures.count() {
        0 => format!("the nodes are ready, but {first}"),
        more => format!("the nodes are ready, but {} commands have failed; the first is {first}", more + 1),
    };
    Some(Failure::new(message, "correct the command, or end it with `|| true` if it may fail", ExitStatus::PARTLY))
}

/// Shows the plan, and asks the questions of the guards. Returns `None` if the user declines.
async fn review<'a>(
    engine: &Engine,
    mut proposal: Proposal<'a>,
    consent: &mut Consent,
) -> Result<Option<Approved<'a>>, Failure> {
    let context = proposal.context;
    let findings = proposal.facts().findings;
    if let Some(plan) = findings.plan {
        let has_question = findings.confirms_undo || plan.consent(&engine.policy().allow_destroy).question.is_some();
        let on_hosts =
            plan.actions().iter().filter_map(|action| Some((action.node.clone(), action.host_name.clone()?)));
        context.reporter.report(Report::OnHosts(&on_hosts.collect()));
        context.reporter.report(Report::Planned { plan, has_question, usually: usual_duration(plan, context) });
    }
    Undone::warn(findings.undone, context);

    loop {
        let refused = match run::approve(proposal, consent) {
            Ok(approved) => return Ok(Some(approved)),
            Err(refused) => *refused,
        };
        proposal = refused.proposal;
        let Refusal::Unanswered(question) = refused.refusal else {
            return Err(explain(engine, &proposal, refused.refusal).await);
        };
        if consent.yes {
            return Err(Refusal::Unanswered(question).into());
        }
        if !context.ask(&Question::new(question.kind(), question.text()).about([&proposal.opened.name]))? {
            return Ok(None);
        }
        consent.answered.push(question);
    }
}

/// Hosts have data also if they are nodes of a cluster whose state was lost. That is then the error, since
/// `--allow-destroy` would not help, and no new keys may remain that keep a backup from being restored.
async fn explain(engine: &Engine, proposal: &Proposal<'_>, refusal: Refusal) -> Failure {
    if let Refusal::ProtectedData(_) = refusal
        && let Orders::Apply(plan) = &proposal.orders
        && proposal.opened.providers.existing_hosts().is_some()
    {
        let obstacle = engine.obstacle(&plan.prepared).await;
        remove::remove_unrecorded_folder(proposal.opened, proposal.context).await;
        return obstacle.map_or_else(|| refusal.into(), Failure::from);
    }
    refusal.into()
}

/// Reports when the cluster expires, and makes sure that the process that removes it is running.
async fn report_expiry(opened: &Opened, context: &Context) -> Result<(), Failure> {
    let record = opened.store.cluster(&opened.name).await?;
    let Some(record @ ClusterRecord { term: Some(term), .. }) = record else {
        return pending::settle(context).await;
    };
    reaper::call(&context.paths)?;
    context.reporter.detail(&text::sentence(opened.name.as_str(), term.ends_at, term.idle_ms));
    check::warn(&record, context).await;
    Ok(())
}

impl ApplyOptions {
    /// Returns the nodes that `--allow-destroy` names.
    pub async fn named_losses(&self, cluster: &ClusterFile) -> Result<BTreeSet<NodeName>, Failure> {
        let mut named = BTreeSet::new();
        for losses in &self.allow_destroy {
            if let Losses::Nodes(expression) = losses {
                named.extend(choose_with_hosts(expression, &cluster.opened, &cluster.compiled).await?);
            }
        }
        Ok(named)
    }

    /// Returns the highest number that `--allow-destroy` gives.
    fn losses_max(&self) -> usize {
        let counts = self.allow_destroy.iter().filter_map(|losses| match losses {
            Losses::Count(count) => Some(*count),
            Losses::Nodes(_) => None,
        });
        counts.max().unwrap_or(0)
    }
}

/// The usual duration of a plan, if it is long enough to be shown.
pub fn usual_duration(plan: &Plan, context: &Context) -> Option<Duration> {
    UsualDurations::open(&context.paths).of_plan(plan).filter(|time| *time >= SHOWN_MIN)
}
