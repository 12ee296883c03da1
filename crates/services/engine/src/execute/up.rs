//! Executes a plan: processes all nodes concurrently and independently, and returns a result for each.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use muster_api::EventBody;
use muster_plan::{Action, BackupPolicy, Plan, Policy, Verb};
use muster_store::{ClusterRecord, Reading};
use muster_types::{NodeName, Phase, Timestamp};
use tokio_util::sync::CancellationToken;

use crate::compile::DesiredNode;
use crate::config::EngineConfig;
use crate::desired_state::DesiredState;
use crate::engine::events::Emitter;
use crate::engine::lease::LeaseGuard;
use crate::execute::last_round::LastRound;
use crate::execute::node_task::{self, NodeResult};
use crate::execute::orders::{Execution, Round, RoundOrders, Stage};
use crate::execute::results::{Parts, emit_end};
use crate::execute::rollback::Added;
use crate::execute::rollout::final_check;
use crate::execute::rollout::finish::finish;
use crate::execute::{expiry, publication};
use crate::inspect::facts::Reports;
use crate::inspect::observe::Observation;
use crate::node::context::{NodeRun, parts};
use crate::node::machine::unlisted;
use crate::planning::moves::Moves;
use crate::planning::overrides::Overrides;
use crate::planning::prepared::Prepared;
use crate::planning::{PlanOptions, term};
use crate::rollout::Driver;
use crate::run::outcome::{NodeOutcome, Outcome, StoppedRollout};
use crate::run::{Run, RunContext, Start};
use crate::{Engine, EngineError, Rounds, node};

/// How often the event log is written during a run.
const FLUSH_EVERY: Duration = Duration::from_secs(1);

/// The work of a run on one node.
type Task<'a> = Pin<Box<dyn Future<Output = Result<NodeResult, EngineError>> + Send + 'a>>;

impl Engine {
    /// Brings the cluster to the state in the file. Returns when every node is ready or has failed. A cancelled token stops it
    /// at once, and the next run continues from there.
    pub async fn up(
        &self,
        desired_state: &dyn DesiredState,
        plan: Prepared,
        token: CancellationToken,
    ) -> Result<Outcome, EngineError> {
        Box::pin(self.run_plan(desired_state, plan, None, token)).await
    }

    /// The same, but these nodes are changed only when all others are ready, and `Rounds` has prepared them.
    pub async fn up_in_rounds(
        &self,
        desired_state: &dyn DesiredState,
        plan: Prepared,
        last: (&[NodeName], &dyn Rounds),
        token: CancellationToken,
    ) -> Result<Outcome, EngineError> {
        Box::pin(self.run_plan(desired_state, plan, Some(last), token)).await
    }

    async fn run_plan(
        &self,
        desired_state: &dyn DesiredState,
        mut plan: Prepared,
        last: Option<(&[NodeName], &dyn Rounds)>,
        token: CancellationToken,
    ) -> Result<Outcome, EngineError> {
        let begun = Instant::now();
        let cluster = desired_state.cluster();
        let hold = self.hold(cluster).await?;
        let emitter = self.emitter(cluster);
        let rollout = Box::new(Driver::new(std::mem::take(&mut *plan.rollout)));
        let mut prepared = Box::pin(self.prepared_for(desired_state, plan, hold.generation())).await?;
        let protected = prepared.plan.consent(&self.config.policy.allow_destroy).allow_destroy;
        if !protected.is_empty() {
            return Err(EngineError::protected(&prepared.plan, protected));
        }
        self.require_newest_generation(&hold, &prepared).await?;
        emitter.emit(EventBody::RunStarted { cluster: cluster.clone(), command: "up".to_owned() }).await;
        emitter.ordered(&self.config, prepared.plan.hash()).await;
        emitter.emit(planned(&prepared.plan)).await;
        emitter.decided(&prepared.plan).await;
        let service_updates = last.and_then(|(_, rounds)| rounds.service_updates());
        let context = RunContext { service_updates, ..RunContext::new(&self.config, &hold, &emitter, &rollout) };
        let sooner_expiry = if rollout.plan.has_batches() { prepared.defer_sooner_expiry() } else { None };
        let requested = prepared.requested.clone();
        let has_cluster_health = prepared.desired.iter().any(|node| node.recipes.has_cluster_health);
        let mut result = match LastRound::of(&self.config, &prepared, last) {
            Some(last) => Box::pin(self.execute_in_rounds(context, desired_state, (prepared, last), &token)).await,
            None => {
                let all = std::mem::take(&mut prepared.orders);
                let orders = RoundOrders { all: &all, round: Round::Only };
                Box::pin(self.execute_until_true(context, desired_state, prepared, orders, &token)).await
            }
        };
        if let Some(parts) = result.as_mut().ok().filter(|parts| has_cluster_health && !parts.interrupted) {
            let check = Box::pin(self.check_cluster(desired_state, &requested, &emitter, &mut parts.nodes));
            let checked = token.run_until_cancelled(check).await;
            match checked {
                Some(Ok(())) => {}
                Some(Err(error)) => result = Err(error),
                None => parts.interrupted = true,
            }
        }
        let mut stopped = None;
        if let Some(parts) = result.as_mut().ok().filter(|parts| !parts.interrupted) {
            let finishing = self.finish_rollout(context, (desired_state, &requested), &mut parts.nodes);
            match token.run_until_cancelled(Box::pin(finishing)).await {
                Some(Ok(found)) => stopped = found,
                Some(Err(error)) => result = Err(error),
                None => parts.interrupted = true,
            }
        }
        let is_applied = stopped.is_none() && result.as_ref().is_ok_and(|parts| !parts.interrupted);
        if let Some(wanted) = sooner_expiry.filter(|_| is_applied) {
            result = expiry::set_deferred(&self.config, &hold, wanted).await.and(result);
        }
        let mut result =
            result.map(|parts| Outcome { rollout: stopped, ..parts.into_outcome(cluster, &emitter, begun) });
        if let Ok(outcome) = &mut result {
            // Nodes that were neither selected nor changed are not reported.
            let all = outcome.nodes.len();
            let is_told = |node: &NodeOutcome| {
                node.verb != Verb::Keep || !node.reason.is_empty() || self.config.policy.asks_for(&node.name)
            };
            outcome.nodes.retain(is_told);
            outcome.untouched = all - outcome.nodes.len();
        }
        emit_end(&emitter, result.as_ref(), begun).await;
        result
    }

    async fn finish_rollout(
        &self,
        context: RunContext<'_>,
        wanted: (&dyn DesiredState, &Overrides),
        outcomes: &mut [NodeOutcome],
    ) -> Result<Option<StoppedRollout>, EngineError> {
        let Some(mut stopped) = finish(context, wanted.0, outcomes).await? else { return Ok(None) };
        // The result of the revert must be recorded in any case.
        if let Err(error) = Box::pin(self.update_peers(context, wanted, &mut stopped, outcomes)).await {
            context.emitter.warn(None, format!("the lists of peers may lack the new machines: {error}")).await;
        }
        Ok(Some(stopped))
    }

    /// Executes the plan. Plans and executes again if an address has changed meanwhile, since other nodes may be configured with
    /// the old one, and after a partial run, since nodes that were not selected may refer to selected ones. This is skipped if
    /// a node has failed, because the next run does it anyway.
    pub(super) async fn execute_until_true(
        &self,
        context: RunContext<'_>,
        desired_state: &dyn DesiredState,
        prepared: Prepared,
        orders: RoundOrders<'_>,
        token: &CancellationToken,
    ) -> Result<Parts, EngineError> {
        let approved = prepared.plan.clone();
        let requested = prepared.requested.clone();
        let added = Added::by(&prepared);
        let parts = execute(context, desired_state, prepared, orders, token).await?;
        let follow_up = RoundOrders { round: Round::FollowUp, ..orders };
        if let Some(undone) = added.after(&parts).filter(|_| !parts.interrupted) {
            undone.emit(context.emitter).await;
            let Policy { excluded, away, .. } = self.config.policy.clone();
            let policy = Policy { excluded, away, ..undone.policy() };
            let options = PlanOptions { undone: Some(&undone), ..PlanOptions::new(policy, &requested) };
            let rest = self.prepare_by(desired_state, options).await?;
            if !undone.covers(&rest.plan, &approved) {
                return Ok(parts);
            }
            let rest = execute(context, desired_state, rest, follow_up, token).await?;
            return Ok(undone.account(parts, rest));
        }
        let is_ready = parts.nodes.iter().all(NodeOutcome::is_as_asked);
        let may_be_behind = parts.has_moved || (self.config.policy.only.is_some() && !approved.keeps_all_nodes());
        if !may_be_behind || parts.interrupted || !is_ready {
            return Ok(parts);
        }
        // The requested replacements and restores are done.
        let policy =
            Policy { replace: BTreeSet::new(), backups: BackupPolicy::default(), ..self.config.policy.clone() };
        let again = self.prepare_by(desired_state, PlanOptions::new(policy, &requested)).await?;
        if again.plan.is_empty() || !again.plan.destroys_beyond(&approved).is_empty() {
            return Ok(parts);
        }
        let more = execute(context, desired_state, again, follow_up, token).await?;
        Ok(parts.followed_by(more))
    }

    /// Creates the emitter of a run, to which provider calls are logged, too.
    pub(crate) fn emitter(&self, cluster: &muster_types::ClusterName) -> Arc<Emitter> {
        let emitter = Arc::new(Emitter::new(cluster.clone(), &self.config));
        *self.voice.lock() = Some(Arc::clone(&emitter));
        emitter
    }
}

fn planned(plan: &Plan) -> EventBody {
    let summary = plan.summary();
    EventBody::Planned {
        create: summary.create,
        start: summary.start,
        configure: summary.configure,
        replace: summary.replace,
        remove: summary.remove,
        keep: summary.keep,
        changes: plan.changes().iter().map(ToString::to_string).collect(),
    }
}

async fn execute(
    context: RunContext<'_>,
    desired_state: &dyn DesiredState,
    prepared: Prepared,
    orders: RoundOrders<'_>,
    token: &CancellationToken,
) -> Result<Parts, EngineError> {
    let Prepared { plan, desired, mut observation, moves, mut known, overrides, is_partial, replies, vpn, .. } =
        prepared;
    // The run renders each node again, with the real addresses.
    drop(prepared.edits);
    for event in publication::check(context.config, desired_state, &plan, &desired).await? {
        context.emitter.emit(event).await;
    }
    // A replaced node is not reconfigured for member changes before its new machine is configured.
    for action in plan.actions().iter().filter(|action| action.verb == Verb::Replace) {
        known.followers.remove(&action.node);
    }
    let noted = Noted { observation: &observation, desired: &desired, overrides };
    note_cluster(context.config, context.hold, desired_state, noted).await?;
    record_moves(context.config, context.hold, &moves, &mut observation).await?;

    let start =
        Start { together: &prepared.together, desired: &desired, observation: &observation, replies: &replies, known };
    let run = Run::new(context, desired_state, start, Some(&plan));
    let reports = Reports { observation: &observation, replies: &replies };
    let execution = Execution { context, run: &run, orders, plan: &plan, desired: &desired, reports, vpn: &vpn, token };
    execution.apply(Stage::Begin).await?;
    if !is_partial {
        unlisted::finish_strays(&run, &plan, &observation.intents).await?;
    }
    execution.apply(Stage::BeforeNodes).await?;

    let (mut result, mut outcomes) = (Parts::default(), BTreeMap::new());
    let tasks: FuturesUnordered<Task<'_>> = FuturesUnordered::new();
    for part in parts(&plan, &desired, &observation) {
        let mut node = NodeRun::new(&run, part);
        if node::is_kept(&node) {
            if let Some(Ok(status)) = replies.get(node.name()) {
                crate::node::join::upgrade::update_record(&mut node, status).await?;
            }
            node::update_facts(&mut node).await?;
            let outcome = node::keep(&node);
            outcomes.insert(outcome.name.clone(), outcome);
        } else {
            tasks.push(Box::pin(async move { node_task::run(&mut node).await }));
        }
    }
    let checking = final_check::run(&run, &observation.records, context.service_updates);
    tasks.push(Box::pin(checking.map(|()| Ok(NodeResult::default()))));
    warn_of_failed_renewals(&run).await;
    result.interrupted = drive(&run, tasks, token, |finished| {
        result.leftovers.extend(finished.leftovers);
        if let Some(outcome) = finished.outcome {
            outcomes.insert(outcome.name.clone(), outcome);
        } else {
            result.removed.extend(finished.gone);
        }
    })
    .await?;
    if !result.interrupted {
        // The former configuration needs the tunnels and shared files that the edit removes.
        if run.rollout.failed().is_none() {
            execution.apply(Stage::AfterNodes).await?;
        }
        execution.apply(Stage::End).await?;
    }
    result.removed.sort_by(|a, b| (a.index(), a).cmp(&(b.index(), b)));
    result.has_moved = run.state.has_moved() || !run.replacing.is_empty();
    result.nodes = in_order(&run, &plan, outcomes, result.interrupted);
    final_check::report_late_failure(&run, &mut result.nodes);
    Ok(result)
}

/// The results in the order of the plan.
fn in_order(
    run: &Run<'_>,
    plan: &Plan,
    mut outcomes: BTreeMap<NodeName, NodeOutcome>,
    is_interrupted: bool,
) -> Vec<NodeOutcome> {
    let mains = plan.actions().iter().filter(|action| !action.extra);
    let outcome =
        |action: &Action| outcomes.remove(&action.node).or_else(|| is_interrupted.then(|| interrupted(run, action)));
    mains.filter_map(outcome).collect()
}

/// Runs all tasks until they have finished. Returns true if it was interrupted.
async fn drive(
    run: &Run<'_>,
    mut tasks: FuturesUnordered<Task<'_>>,
    token: &CancellationToken,
    mut finished: impl FnMut(NodeResult),
) -> Result<bool, EngineError> {
    let mut flush = tokio::time::interval(FLUSH_EVERY);
    flush.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    flush.reset();
    loop {
        tokio::select! {
            biased;
            // Dropping the tasks has the same effect as a crash, which every task can handle.
            () = token.cancelled() => return Ok(true),
            error = run.hold.lost() => return Err(error),
            // Unfinished tasks are not affected by this branch being cancelled.
            done = tasks.next() => match done {
                None => return Ok(false),
                Some(Ok(end)) => finished(end),
                Some(Err(error)) => return Err(error),
            },
            _ = flush.tick() => run.emitter.flush_if_idle().await,
        }
    }
}

/// What is recorded about a cluster besides its file.
pub(crate) struct Noted<'a> {
    pub(crate) observation: &'a Observation,
    pub(crate) desired: &'a [DesiredNode],
    pub(crate) overrides: Overrides,
}

/// Records the cluster before its first machine is created.
pub(crate) async fn note_cluster(
    config: &EngineConfig,
    hold: &LeaseGuard,
    desired_state: &dyn DesiredState,
    Noted { observation, desired, overrides }: Noted<'_>,
) -> Result<(), EngineError> {
    let mut record = observation.record(&config.providers);
    record.file = whole_path(desired_state.file());
    let reading = desired_state.reading();
    let definitions = reading.definitions.as_deref().map(whole_path);
    record.reading = Reading { definitions, ..reading };
    note_providers(&mut record, desired_state, desired);
    let Overrides { scaled, leaving, lifetime, extent, .. } = overrides;
    (record.scaled, record.leaving) = (scaled, leaving);
    if let Some(wanted) = lifetime {
        record.term = term::next(record.term, wanted, extent, Timestamp::now());
    }
    expiry::set_on_machines(config, hold, record.term).await?;
    if observation.cluster.as_ref() == Some(&record) {
        return Ok(());
    }
    let written = config.store.put_cluster(&record, hold.check()?).await;
    written.map(drop).map_err(EngineError::store("record the cluster"))
}

/// Stores the new groups of nodes. After a crash, the next plan lists those that are left.
pub(crate) async fn record_moves(
    config: &EngineConfig,
    hold: &LeaseGuard,
    moves: &Moves,
    observation: &mut Observation,
) -> Result<(), EngineError> {
    for record in observation.records.values_mut().filter(|record| moves.contains(&record.name)) {
        let written = config.store.put_node(record, hold.check()?).await;
        record.revision = written.map_err(EngineError::store("record the new group of a node"))?;
    }
    Ok(())
}

/// Records the providers of the nodes with their settings. One that is no longer in the file keeps its last settings, since it
/// may still have machines.
fn note_providers(record: &mut ClusterRecord, desired_state: &dyn DesiredState, desired: &[DesiredNode]) {
    let used: BTreeSet<&str> = desired.iter().map(|node| node.provider.as_str()).collect();
    let settings = desired_state.settings(&record.provider);
    if settings.is_some() || used.contains(record.provider.as_str()) {
        record.settings = settings;
    }
    for name in used.into_iter().filter(|name| **name != record.provider) {
        record.further_providers.insert(name.to_owned(), desired_state.settings(name));
    }
}

/// Makes the path of an existing file absolute, so that it can be found from other folders.
fn whole_path(file: &str) -> String {
    let whole = std::path::absolute(file).ok().filter(|path| path.exists());
    whole.map_or_else(|| file.to_owned(), |whole| whole.display().to_string())
}

/// Asking the nodes for the plan has renewed the certificates that were due.
async fn warn_of_failed_renewals(run: &Run<'_>) {
    for (node, result) in run.config.links.renewals() {
        if let Err(problem) = result {
            run.emitter.warn(Some(&node), format!("its certificate was not renewed: {problem}")).await;
        }
    }
}

fn interrupted(run: &Run<'_>, action: &Action) -> NodeOutcome {
    let standing = run.state.standing(&action.node);
    let is_there = action.verb == Verb::Keep || action.follows;
    NodeOutcome {
        name: action.node.clone(),
        group: action.group.clone(),
        verb: action.verb,
        why: action.reason.clone(),
        phase: standing.phase.unwrap_or(if is_there { Phase::Ready } else { Phase::Planned }),
        reason: "interrupted".to_owned(),
        step: None,
        log: Vec::new(),
        hint: "run the command again to continue".to_owned(),
        machine: standing.machine.or_else(|| action.machine.clone()),
        addresses: standing.addresses,
        changed: 0,
        took: standing.begun.map(|begun| begun.elapsed()).unwrap_or_default(),
        timed_out: false,
    }
}
