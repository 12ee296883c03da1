//! Updates a cluster to match its file: takes the lease, plans, asks for confirmation, and executes.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::str::FromStr;
use std::time::Duration;

use muster_app::durations::{SHOWN_MIN, UsualDurations};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::report::Report;
use muster_engine::compile::Compiled;
use muster_engine::{Drain, Engine, EngineError, Exit, Extent};
use muster_plan::{Action, Plan, Policy, Verb};
use muster_provider::Tags;
use muster_store::ClusterRecord;
use muster_types::{GroupName, NodeName, fold_names};

use crate::context::Context;
use crate::expiry::{check, process, remove_expired, text};
use crate::file::{ClusterFile, saved_files, secrets};
use crate::open::{EngineOptions, Opened, Ready};
use crate::run::plan_file::{Made, PlanFile};
use crate::run::planning::{self, Planned};
use crate::run::scale::{Wanted, resolve};
use crate::run::{schedules, services};
use crate::select::choose_with_hosts;
use crate::state::outdated;
use crate::{certificates, lease, remove};

/// How a plan is carried out.
#[derive(Debug)]
pub struct ApplyOptions {
    /// Maximum number of nodes to process in parallel.
    pub parallel: usize,
    pub allow_destroy: Vec<Losses>,
    /// Replaces the expiry of the file.
    pub expires: Option<Duration>,
    /// The hash that the plan must have.
    pub expect_plan: Option<String>,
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
    pub options: ApplyOptions,
}

/// Which nodes to remove from a group that has too many.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RemovalOrder {
    /// The nodes with the highest numbers.
    Highest,
    Oldest,
    Newest,
    Named(BTreeSet<NodeName>),
}

impl ApplyRequest {
    /// Applies the file as it is.
    pub fn new(command: &'static str, again: String, extent: Extent, options: ApplyOptions) -> Self {
        let (policy, victims) = (Policy::default(), RemovalOrder::Highest);
        Self { command, again, policy, extent, scale: Vec::new(), victims, kept: None, options }
    }
}

/// Reports the plan, the events and the outcome of the run.
pub async fn apply(mut request: ApplyRequest, cluster: &ClusterFile, context: &Context) -> Result<ExitStatus, Failure> {
    let ClusterFile { compiled, opened } = cluster;
    let (reporter, options) = (&*context.reporter, &request.options);
    request.policy.allow_destroy = options.named_losses(cluster).await?;
    let asked = NamedNodes::of(&request);
    let interrupt = reporter.resumable(&request.again)?;
    let only_starts = request.policy.spare;
    let engine_options = EngineOptions { parallel: options.parallel, policy: request.policy, drain: options.drain };
    let Ready { engine, events } = opened.engine(request.command, engine_options)?;
    // Held from planning until the end, so that nothing changes in between.
    lease::take(&engine, &opened.name, context).await?;
    outdated::check_run(request.extent, only_starts, &context.pki(&opened.name), context)?;
    scale(&engine, compiled, &request.scale, request.victims).await?;
    let hosts = opened.hosts(context);
    hosts.iter().try_for_each(|hosts| hosts.begin(compiled))?;
    let Planned { plan: of_file, certificates, services } =
        planning::plan(&engine, cluster, request.extent, hosts.as_ref(), context).await?;
    // `muster plan` has no `--expires`, so a reviewed plan is compared without it.
    let plan = if let Some(time) = options.expires { engine.expire_after(time).await } else { of_file.clone() };
    let consent = plan.consent(&asked.expendable);
    let has_question = consent.question.is_some();
    reporter.report(Report::Planned { plan: &plan, has_question, usually: usual_duration(&plan, context) });
    if let Some(kept) = &request.kept {
        let reality = engine.preconditions().await.unwrap_or_default();
        kept.check(&Made { plan: &of_file, reality: &reality, sources: &compiled.sources })?;
    }
    if options.expect_plan.as_ref().is_some_and(|hash| !hash.eq_ignore_ascii_case(of_file.hash())) {
        return Err(changed_since_review());
    }
    Box::pin(refuse_protected(check_protected(&plan, &consent.allow_destroy, &asked), &engine, opened, context))
        .await?;
    options.check_losses(&plan, &asked)?;
    Box::pin(engine.hazard(compiled)).await.map_or(Ok(()), Err)?;
    // A saved plan was already reviewed by the user.
    if let Some(question) = &consent.question
        && request.kept.is_none()
        && !context.confirm(question)?
    {
        reporter.notice("Nothing was changed.");
        return Ok(ExitStatus::FAILED);
    }
    store_approved(compiled, request.extent, context)?;
    let handover = services::handover(&engine, cluster, services.as_ref(), context);
    let moving = Box::pin(services::before_first_round(&engine, compiled, (&plan, &handover.last.nodes), context));
    interrupt.token.run_until_cancelled(moving).await.transpose()?;
    let showing = context.reporter.follow(events, &context.paths);
    let working = async {
        let result =
            engine.up_in_rounds(compiled, plan, (&handover.last.nodes, &handover), interrupt.token.clone()).await;
        if let Err(EngineError::Provider { .. } | EngineError::Clock { .. }) = &result {
            remove_unrecorded_folder(opened, context).await;
        }
        if let (Some(hosts), Ok(_)) = (&hosts, &result) {
            interrupt.token.run_until_cancelled(hosts.finish(compiled)).await;
        }
        // The engine holds the sender of the event channel; dropping it ends the display.
        drop(engine);
        result
    };
    let (outcome, shown) = tokio::join!(working, showing);
    shown?;
    let outcome = outcome?;
    let are_installed = certificates::after_plan(cluster, certificates, &interrupt.token, context).await;
    let are_running = services::after_plan(cluster, services, &interrupt.token, context).await;
    reporter.report(Report::RunEnded { outcome: &outcome, operation: None });
    report_expiry(opened, context).await?;
    let is_partly = outcome.exit == Exit::Done && !(are_running && are_installed);
    let status = if is_partly { ExitStatus::PARTLY } else { ExitStatus(outcome.exit.code()) };
    Ok(interrupt.status().filter(|_| status != ExitStatus::DONE).unwrap_or(status))
}

/// Stores the parts of the file that the engine does not.
fn store_approved(compiled: &Compiled, extent: Extent, context: &Context) -> Result<(), Failure> {
    secrets::store_changed(compiled, context)?;
    saved_files::keep(compiled, context)?;
    if extent == Extent::Everything {
        outdated::clear(&context.pki(&compiled.spec.name.value))?;
    }
    if extent != Extent::Nodes {
        schedules::store(compiled, context)?;
    }
    Ok(())
}

fn changed_since_review() -> Failure {
    let message = "the plan has changed since it was reviewed, so nothing was done";
    Failure::new(message, "review the new plan: `muster plan`", ExitStatus::FAILED)
}

/// Hosts have data also if they are nodes of a cluster whose state was lost. That is then the error, since `--allow-destroy` would
/// not help, and no new keys may remain that keep a backup from being restored.
async fn refuse_protected(
    checked: Result<(), EngineError>,
    engine: &Engine,
    opened: &Opened,
    context: &Context,
) -> Result<(), Failure> {
    let Err(protected) = checked else { return Ok(()) };
    if opened.providers.existing_hosts().is_none() {
        return Err(protected.into());
    }
    let error = engine.obstacle().await.unwrap_or(protected);
    remove_unrecorded_folder(opened, context).await;
    Err(error.into())
}

/// Deletes the folder of a cluster that was refused before it was recorded. The lease is still held.
async fn remove_unrecorded_folder(opened: &Opened, context: &Context) {
    let is_unknown = matches!(opened.store.cluster(&opened.name).await, Ok(None));
    let is_empty = opened.providers.list(&Tags::new()).await.is_ok_and(|machines| machines.is_empty());
    if is_unknown && is_empty && opened.providers.release().await.is_ok() {
        // Ignores errors, because the refusal is the error to report.
        remove::finish(context, &opened.name).ok();
    }
}

/// Reports when the cluster expires, and makes sure that the process that removes it is running.
async fn report_expiry(opened: &Opened, context: &Context) -> Result<(), Failure> {
    let record = opened.store.cluster(&opened.name).await?;
    let Some(record @ ClusterRecord { term: Some(term), .. }) = record else {
        return remove_expired::settle(context).await;
    };
    process::call(&context.paths)?;
    context.reporter.detail(&text::sentence(opened.name.as_str(), term.ends_at, term.idle_ms));
    check::warn(&record, context).await;
    Ok(())
}

/// The nodes that the request names, whose loss is therefore expected.
struct NamedNodes {
    nodes: BTreeSet<NodeName>,
    groups: BTreeSet<GroupName>,
    /// Given by `--allow-destroy`.
    expendable: BTreeSet<NodeName>,
}

impl NamedNodes {
    fn of(request: &ApplyRequest) -> Self {
        let mut nodes: BTreeSet<NodeName> =
            request.policy.replace.union(&request.policy.allow_destroy).cloned().collect();
        if let RemovalOrder::Named(named) = &request.victims {
            nodes.extend(named.iter().cloned());
        }
        let groups = request.scale.iter().map(|wanted| wanted.group().clone()).collect();
        Self { nodes, groups, expendable: request.policy.allow_destroy.clone() }
    }

    fn covers(&self, action: &Action) -> bool {
        let scaled = action.verb == Verb::Remove && self.groups.contains(&action.group);
        scaled || self.nodes.contains(&action.node)
    }
}

/// Machines with protected data are only removed if `--allow-destroy` names them, regardless of other options.
fn check_protected(plan: &Plan, lost: &[NodeName], asked: &NamedNodes) -> Result<(), EngineError> {
    // Nodes that were to be replaced, but keep their machine in this plan.
    let spared = plan.actions().iter().filter(|action| action.protected && action.spared.is_some());
    let named = spared.filter(|action| asked.nodes.contains(&action.node));
    let nodes: BTreeSet<&NodeName> = lost.iter().chain(named.map(|action| &action.node)).collect();
    if nodes.is_empty() { Ok(()) } else { Err(EngineError::protected(plan, nodes.into_iter().cloned().collect())) }
}

impl ApplyOptions {
    /// Returns the nodes that `--allow-destroy` names.
    async fn named_losses(&self, cluster: &ClusterFile) -> Result<BTreeSet<NodeName>, Failure> {
        let mut named = BTreeSet::new();
        for losses in &self.allow_destroy {
            if let Losses::Nodes(expression) = losses {
                named.extend(choose_with_hosts(expression, &cluster.opened, &cluster.compiled).await?);
            }
        }
        Ok(named)
    }

    /// Rejects the removal of much of a cluster, which may be a mistake in the file, even with `--yes`.
    fn check_losses(&self, plan: &Plan, asked: &NamedNodes) -> Result<(), Failure> {
        let Some(lost) = plan.surprising_losses(|action| asked.covers(action)) else { return Ok(()) };
        let count = lost.len();
        let is_enough = |losses: &Losses| matches!(losses, Losses::Count(allowed) if *allowed >= count);
        if self.allow_destroy.iter().any(is_enough) {
            return Ok(());
        }
        let nodes: Vec<NodeName> = lost.into_iter().cloned().collect();
        let message = format!(
            "the plan removes the machines of {count} nodes, more than a third of the cluster: {}",
            fold_names(nodes.iter().map(NodeName::as_str))
        );
        let hint =
            format!("if this is intended, add `--allow-destroy={count}`; otherwise check the changes in the file");
        Err(Failure::usage(message, hint))
    }
}

/// Applies relative numbers to the current ones, under the lease.
async fn scale(engine: &Engine, compiled: &Compiled, wanted: &[Wanted], victims: RemovalOrder) -> Result<(), Failure> {
    if wanted.is_empty() {
        return Ok(());
    }
    let now = engine.numbers(compiled).await?;
    let numbers = resolve(wanted, &now, compiled)?;
    let chosen = match victims {
        RemovalOrder::Highest => BTreeSet::new(),
        RemovalOrder::Named(names) => names,
        RemovalOrder::Oldest | RemovalOrder::Newest => {
            let ages = engine.by_age(&compiled.spec.name.value).await?;
            let mut chosen = BTreeSet::new();
            for (group, nodes) in ages {
                let (Some(wanted), Some(now)) = (numbers.get(&group), now.get(&group)) else { continue };
                let surplus = now.saturating_sub(*wanted) as usize;
                let from = if victims == RemovalOrder::Oldest { 0 } else { nodes.len().saturating_sub(surplus) };
                chosen.extend(nodes.into_iter().skip(from).take(surplus));
            }
            chosen
        }
    };
    engine.scale(numbers).await;
    engine.prefer_for_removal(chosen).await;
    Ok(())
}

/// The usual duration of a plan, if it is long enough to be shown.
pub fn usual_duration(plan: &Plan, context: &Context) -> Option<Duration> {
    UsualDurations::open(&context.paths).of_plan(plan).filter(|time| *time >= SHOWN_MIN)
}
