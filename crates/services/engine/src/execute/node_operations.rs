//! Drains, resumes, stops and reboots nodes, without changing anything else.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::stream;
use muster_api::{ConfigPhase, EventBody, StatusReply};
use muster_plan::{Action, Turn, Verb};
use muster_provider::MachineState;
use muster_stdx::Backoff;
use muster_store::{Drained, Intent, IntentAction, NodeRecord};
use muster_types::{GroupName, NodeName, Phase};
use tokio_util::sync::CancellationToken;

use crate::compile::{DesiredNode, HookKind};
use crate::desired_state::DesiredState;
use crate::execute::results::{Parts, emit_end};
use crate::execute::{access, update};
use crate::node::context::{NodePart, NodeRun};
use crate::node::drain::{self, Reason};
use crate::node::join::{self, upgrade};
use crate::node::{checks, configure, machine};
use crate::planning::prepared::Prepared;

use crate::rollout::{Driver, ServiceUpdates};
use crate::run::fault::{Fault, Stop};
use crate::run::outcome::{NodeOutcome, Outcome, exit_as};
use crate::run::{Run, RunContext, Start};
use crate::{Engine, EngineError, NewerOwner, Overrides};

/// An operation on existing nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeOperation {
    /// Running work is finished and no new work starts until the node is resumed.
    Drain,
    Resume,
    /// Drained, then powered off. Their data is kept.
    Stop,
    /// Drained, rebooted, checked, resumed.
    Reboot,
    /// Their agents are replaced by this program: in place if the provider can, or else by a reboot.
    Upgrade,
    /// Drained, their packages updated, rebooted if these need it, checked, resumed.
    Update,
    /// Their recipes are told to reboot them when they have no more work.
    RebootWhenIdle,
    /// The same for an update.
    UpdateWhenIdle,
}

impl NodeOperation {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Drain => "drain",
            Self::Resume => "resume",
            Self::Stop => "stop",
            Self::Reboot | Self::RebootWhenIdle => "reboot",
            Self::Upgrade => "upgrade",
            Self::Update | Self::UpdateWhenIdle => "update",
        }
    }

    /// Whether nodes are out of service for a while, and then return.
    pub fn restarts(self) -> bool {
        matches!(self, Self::Reboot | Self::Upgrade | Self::Update)
    }

    /// Whether the nodes carry it out by themselves, after the command has ended.
    pub fn is_deferred(self) -> bool {
        matches!(self, Self::RebootWhenIdle | Self::UpdateWhenIdle)
    }

    /// The phase of nodes after the operation.
    pub fn aim(self) -> Phase {
        match self {
            Self::Drain | Self::RebootWhenIdle | Self::UpdateWhenIdle => Phase::Draining,
            Self::Stop => Phase::Stopped,
            Self::Resume | Self::Reboot | Self::Upgrade | Self::Update => Phase::Ready,
        }
    }
}

/// An operation on these nodes.
#[derive(Debug, Clone, Copy)]
pub struct NodeOrder<'a> {
    pub operation: NodeOperation,
    pub nodes: &'a BTreeSet<NodeName>,
}

/// An operation with the state of the nodes for which it was planned. `Engine::operate` consumes it.
pub struct PreparedOperation {
    operation: NodeOperation,
    nodes: BTreeSet<NodeName>,
    prepared: Prepared,
}

impl PreparedOperation {
    pub fn newer_owner(&self) -> Option<NewerOwner> {
        self.prepared.newer_owner()
    }
}

/// Prepares each batch of nodes for an operation.
#[async_trait::async_trait]
pub trait Rounds: Send + Sync {
    async fn prepare(&self, nodes: &[NodeName]) -> Result<(), Refused>;

    /// The last step of the run's rollout, if it has one.
    fn service_updates(&self) -> Option<&dyn ServiceUpdates> {
        None
    }
}

/// Why the nodes of a batch must be left as they are.
pub struct Refused {
    pub reason: String,
    pub hint: String,
}

type Batches<'a> = (&'a [Vec<NodeName>], &'a dyn Rounds);
type NodeTask<'a> = Pin<Box<dyn Future<Output = Result<NodeOutcome, EngineError>> + Send + 'a>>;

impl Engine {
    /// Keeps new machines from getting these addresses.
    pub fn reserve_addresses(&self, addresses: &BTreeSet<std::net::Ipv4Addr>) {
        self.config.providers.reserve_addresses(addresses);
    }

    /// Whether work is moved off nodes before they are stopped or removed.
    pub fn drains(&self) -> bool {
        self.config.drain != crate::Drain::Skip
    }

    /// Observes the cluster for an operation. Read-only; needs no lease.
    pub async fn plan_operation(
        &self,
        desired_state: &dyn DesiredState,
        order: NodeOrder<'_>,
        requested: &Overrides,
    ) -> Result<PreparedOperation, EngineError> {
        let prepared = Box::pin(self.prepare(desired_state, requested)).await?;
        Ok(PreparedOperation { operation: order.operation, nodes: order.nodes.clone(), prepared })
    }

    /// Applies the operation to these nodes, concurrently; but nodes are stopped only after the nodes that need them. Can be
    /// repeated, also after a crash.
    pub async fn operate(
        &self,
        desired_state: &dyn DesiredState,
        plan: PreparedOperation,
        token: CancellationToken,
    ) -> Result<Outcome, EngineError> {
        Box::pin(self.run_operation(desired_state, plan, None, token)).await
    }

    /// The same for one batch after the other. The policy must have a `batch`, so that a failure ends the operation.
    pub async fn operate_in_rounds(
        &self,
        desired_state: &dyn DesiredState,
        plan: PreparedOperation,
        batches: Batches<'_>,
        token: CancellationToken,
    ) -> Result<Outcome, EngineError> {
        Box::pin(self.run_operation(desired_state, plan, Some(batches), token)).await
    }

    async fn run_operation(
        &self,
        desired_state: &dyn DesiredState,
        plan: PreparedOperation,
        batches: Option<Batches<'_>>,
        token: CancellationToken,
    ) -> Result<Outcome, EngineError> {
        let begun = Instant::now();
        let cluster = desired_state.cluster();
        let hold = self.hold(cluster).await?;
        let emitter = self.emitter(cluster);
        let PreparedOperation { operation, nodes, mut prepared } = plan;
        let order = NodeOrder { operation, nodes: &nodes };
        if prepared.generation != Some(hold.generation()) {
            let requested = prepared.requested;
            prepared = Box::pin(self.prepare(desired_state, &requested)).await?;
        }
        self.require_newest_generation(&hold, &prepared).await?;
        let all = prepared.desired.len();
        let command = format!("{} of {} nodes", order.operation.as_str(), order.nodes.len());
        emitter.emit(EventBody::RunStarted { cluster: cluster.clone(), command }).await;
        emitter.ordered(&self.config, "").await;
        let rollout = Driver::default();
        let context = RunContext::new(&self.config, &hold, &emitter, &rollout);
        let known = std::mem::take(&mut prepared.known);
        let Prepared { desired, observation, replies, .. } = &prepared;
        let start = Start { together: &[], desired, observation, replies, known };
        let run = Run::new(context, desired_state, start, None);
        let result = Box::pin(operate_all(&run, &prepared, order, batches, &token)).await;
        let result = result.map(|parts| {
            let interrupted = parts.interrupted;
            let mut outcome = parts.into_outcome(cluster, &emitter, begun);
            if !interrupted {
                outcome.exit = exit_as(&outcome.nodes, order.operation.aim());
            }
            outcome.untouched = all.saturating_sub(outcome.nodes.len());
            outcome
        });
        emit_end(&emitter, result.as_ref(), begun).await;
        result
    }
}

async fn operate_all(
    run: &Run<'_>,
    prepared: &Prepared,
    NodeOrder { operation, nodes }: NodeOrder<'_>,
    batches: Option<Batches<'_>>,
    token: &CancellationToken,
) -> Result<Parts, EngineError> {
    let Prepared { desired, observation, .. } = prepared;
    // No machines are created here, so waiting for a missing address would never end.
    for node in desired {
        run.state.drop_member(&node.name);
    }
    let by_name: BTreeMap<&NodeName, &DesiredNode> = desired.iter().map(|node| (&node.name, node)).collect();
    let is_all = desired.iter().all(|node| nodes.contains(&node.name));
    let stop = if is_all { Reason::Shutdown } else { Reason::Stop };
    let mut parts = Parts::default();
    let mut stages = match batches {
        Some((batches, _)) => batches.iter().map(|batch| batch.iter().collect()).collect(),
        None => stages(nodes, &by_name, operation),
    };
    if operation == NodeOperation::Update {
        stages = update::unfinished_first(stages, &observation.records);
    }
    if operation == NodeOperation::Upgrade {
        let size = run.config.policy.batch.map(|batch| batch.of(desired.len()));
        stages = crate::planning::upgrade::rounds(stages.concat(), size, observation, &run.config.providers);
    }
    for stage in stages {
        let mut refused = None;
        if let Some((_, rounds)) = batches.filter(|_| parts.nodes.iter().all(|node| node.phase != Phase::Failed)) {
            let batch: Vec<NodeName> = stage.iter().copied().cloned().collect();
            refused = token.run_until_cancelled(rounds.prepare(&batch)).await.and_then(Result::err);
        }
        let failed = parts.nodes.iter().find(|node| node.phase == Phase::Failed).map(|node| node.name.clone());
        let failed = failed.filter(|_| operation == NodeOperation::Upgrade);
        let actions: Vec<Action> = stage.into_iter().map(|node| action(node, &observation.records)).collect();
        let runs: Vec<NodeTask<'_>> = actions
            .iter()
            .map(|action| -> NodeTask<'_> {
                let part = NodePart {
                    action,
                    extras: Vec::new(),
                    desired: by_name.get(&action.node).copied(),
                    record: observation.records.get(&action.node).cloned(),
                    open: observation.intents.iter().filter(|intent| intent.node == action.node).cloned().collect(),
                    machine: observation.machine(&action.node).cloned(),
                };
                let (refused, failed) = (refused.as_ref(), failed.as_ref());
                Box::pin(async move {
                    let mut node = NodeRun::new(run, part);
                    match failed {
                        Some(failed) => Ok(node.stay_unchanged(node.record.phase, failed).await),
                        None => operate(&mut node, operation, stop, refused).await,
                    }
                })
            })
            .collect();
        let mut working = stream::iter(runs).buffer_unordered(run.config.limits.agents_max);
        loop {
            tokio::select! {
                biased;
                // Intents are recorded, so the same command continues from there.
                () = token.cancelled() => {
                    parts.interrupted = true;
                    break;
                }
                error = run.hold.lost() => return Err(error),
                done = working.next() => match done {
                    Some(outcome) => parts.nodes.push(outcome?),
                    None => break,
                },
            }
        }
        if parts.interrupted {
            break;
        }
    }
    parts.nodes.sort_by(|a, b| (&a.group, a.name.index(), &a.name).cmp(&(&b.group, b.name.index(), &b.name)));
    Ok(parts)
}

/// Groups the nodes that may be processed at the same time. A group is stopped before those that it needs, because they run
/// its hooks. Nodes that take turns are stopped one by one, the first one last.
fn stages<'n>(
    nodes: &'n BTreeSet<NodeName>,
    desired: &BTreeMap<&NodeName, &DesiredNode>,
    operation: NodeOperation,
) -> Vec<Vec<&'n NodeName>> {
    if operation != NodeOperation::Stop {
        return vec![nodes.iter().collect()];
    }
    let mut needs: BTreeMap<&GroupName, BTreeSet<&GroupName>> = BTreeMap::new();
    for node in desired.values() {
        needs.entry(&node.group).or_default().extend(&node.needs);
    }
    let levels = muster_plan::levels(&needs);
    let level_of = |node| {
        let group = &desired.get(node)?.group;
        levels.iter().position(|level| level.contains(&group))
    };
    let mut stages: BTreeMap<Reverse<(usize, u32)>, Vec<&NodeName>> = BTreeMap::new();
    for node in nodes {
        let position = || {
            desired
                .keys()
                .zip(1..)
                .find(|(name, _)| name.as_str() == node.as_str())
                .map(|(_, position)| u32::MAX - position)
        };
        let turn = node
            .index()
            .filter(|_| node.is_numbered())
            .or_else(position)
            .filter(|_| desired.get(node).is_some_and(|node| node.recipes.one_at_a_time));
        stages.entry(Reverse((level_of(node).unwrap_or_default(), turn.unwrap_or_default()))).or_default().push(node);
    }
    stages.into_values().collect()
}

fn action(node: &NodeName, records: &BTreeMap<NodeName, NodeRecord>) -> Action {
    let record = records.get(node);
    let group = record.map_or_else(|| node.group(), |record| record.group.clone());
    let machine = record.and_then(|record| record.machine.clone());
    Action { machine, ..Action::new(Verb::Configure, node, group, "requested".to_owned()) }
}

/// `stop`: the reason that hooks get if the node is stopped.
async fn operate(
    node: &mut NodeRun<'_>,
    operation: NodeOperation,
    stop: Reason,
    refused: Option<&Refused>,
) -> Result<NodeOutcome, EngineError> {
    let change = node.run.turns.take(Turn::Change).await;
    let outage = node.run.turns.take(Turn::Outage(node.action.group.clone())).await;
    if let Some(failed) = change.failure().or(outage.failure().filter(|_| operation.restarts())) {
        return Ok(node.stay_unchanged(node.record.phase, &failed).await);
    }
    let done = match (node.machine.as_ref().map(|machine| machine.state), refused) {
        (_, Some(Refused { reason, hint })) => Err(Fault::new(reason.clone(), hint.clone()).into()),
        // A stopped rollout may have added a node that the current version lacks.
        _ if node.desired.is_none() && operation != NodeOperation::Upgrade => Err(not_in_the_file(node).into()),
        (None, _) => {
            let hint = "see `muster status`; `muster up` creates missing machines";
            Err(Fault::new("it has no machine", hint).into())
        }
        (Some(state), _) => match operation {
            NodeOperation::Drain => drain_and_keep(node).await,
            NodeOperation::Resume => undrain(node).await,
            NodeOperation::Stop => power_off(node, state, stop).await,
            NodeOperation::Reboot => reboot(node).await,
            NodeOperation::Upgrade => Box::pin(super::upgrade::upgrade(node)).await,
            NodeOperation::Update => Box::pin(update(node)).await,
            NodeOperation::RebootWhenIdle => Box::pin(update::defer(node, Reason::Reboot)).await,
            NodeOperation::UpdateWhenIdle => Box::pin(update::defer(node, Reason::Update)).await,
        },
    };
    match done {
        Ok(()) => {
            node.tally.ready_after = node.tally.begun.elapsed();
            node.run.emitter.phase(node.name(), operation.aim(), "", "").await;
            let mut outcome = node.outcome(operation.aim(), Fault::default());
            outcome.took = node.tally.ready_after;
            Ok(outcome)
        }
        Err(Stop::Run(error)) => Err(*error),
        Err(Stop::Node(fault)) => {
            change.fail(node.name());
            outage.fail(node.name());
            node.emit_failure(&fault).await;
            Ok(node.outcome(Phase::Failed, *fault))
        }
    }
}

fn not_in_the_file(node: &NodeRun<'_>) -> Fault {
    let hint = "`muster plan` shows what would happen to it";
    Fault::new(format!("{} is not a node of the cluster file", node.name()), hint)
}

async fn drain_and_keep(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    node.record.is_drain_complete = false;
    if drain::withdraw(node, Drained::Asked, Reason::Drain).await? || node.run.config.policy.moves_services {
        (node.record.drained, node.record.is_drain_complete) = (Some(Drained::Asked), true);
        return Ok(node.save().await?);
    }
    let hint = "add a `drain` hook to its recipe, or stop the node with `muster node stop`";
    Err(Fault::new("its recipe has no `drain` hook", hint).into())
}

async fn undrain(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    node.leaving = true;
    node.record.drained = None;
    drain::resume(node).await?;
    node.record.reason = String::new();
    Ok(node.save().await?)
}

async fn power_off(node: &mut NodeRun<'_>, state: MachineState, reason: Reason) -> Result<(), Stop> {
    let machine = node.machine.as_ref().map(|machine| machine.id.clone());
    let provider = machine.as_ref().map(|machine| node.run.config.providers.of(machine));
    let provider = provider.unwrap_or_else(|| node.run.config.providers.first());
    // A node that the provider will refuse to stop keeps its work.
    if state == MachineState::Running && provider.capabilities().power_off.is_some() {
        Box::pin(upgrade::before_restart(node)).await?;
        drain::withdraw(node, Drained::Stopped, reason).await?;
        drain::run_unless_skipped(node, HookKind::Stop, reason).await?;
    }
    let _slot = node.run.machine_slots.take(&provider).await;
    let intent = node.begin(IntentAction::Stop, machine.clone()).await?;
    if let Some(machine) = &machine {
        node.run.ask("stop the machine", || provider.stop(machine)).await?;
    }
    Ok(finish_as(node, &intent, Phase::Stopped).await?)
}

async fn update(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let has_other_failure = node.record.phase == Phase::Failed && !node.record.has_failed_update();
    let reason = if node.record.has_failed_update() { String::new() } else { node.record.reason.clone() };
    drain::run_hooks(node, HookKind::Update, Reason::Update).await?;
    drain::withdraw(node, Drained::Stopped, Reason::Reboot).await?;
    node.record.updating_since = Some(muster_types::Timestamp::now());
    node.save().await?;

    let result = Box::pin(install_and_check(node)).await;
    match &result {
        Err(Stop::Run(_)) => {}
        Err(Stop::Node(_)) if has_other_failure => node.write_end(Phase::Failed, &reason).await?,
        Err(Stop::Node(fault)) => node.write_failed_update(&fault.reason).await?,
        Ok(()) => {
            node.record.updating_since = None;
            // An earlier update may have failed after its reboot.
            node.intent = node.open.iter().find(|intent| intent.action == IntentAction::Reboot).cloned();
            node.write_end(if has_other_failure { Phase::Failed } else { Phase::Ready }, &reason).await?;
            if has_other_failure {
                let message = format!("it is updated, but its earlier failure needs `muster up`: {reason}");
                node.run.emitter.warn(Some(node.name()), message).await;
            }
        }
    }
    result
}

async fn install_and_check(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    if let Some(status) = upgrade::status(node).await {
        Box::pin(upgrade::require_protocol(node, status)).await?;
    }
    if update::install(node).await? {
        return reboot(node).await;
    }

    let (_, rendered) = configure::render(node).await?;
    let link = node.link()?;
    checks::run_checks(node, &link, &rendered).await?;
    update::warn_of_old_code(node, &*link).await;
    node.leaving = node.record.drained == Some(Drained::Stopped);
    drain::resume(node).await
}

async fn reboot(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    reboot_and_check_if(node, true).await
}

pub(crate) async fn reboot_and_check_if(node: &mut NodeRun<'_>, must_be_healthy: bool) -> Result<(), Stop> {
    let before = node.record.phase;
    let status = upgrade::status(node).await;
    if status.is_some() {
        Box::pin(upgrade::before_restart(node)).await?;
    }
    let boot = status.map(|status| status.boot_id);
    upgrade::before_boot(node).await?;
    drain::withdraw(node, Drained::Stopped, Reason::Reboot).await?;
    drain::run_unless_skipped(node, HookKind::Stop, Reason::Reboot).await?;
    let machine = node.machine.as_ref().map(|machine| machine.id.clone());
    let intent = node.begin(IntentAction::Reboot, machine.clone()).await?;
    node.enter(Phase::Booting, "").await;
    let mut is_diskless = false;
    if let Some(id) = machine {
        let provider = node.run.config.providers.of(&id);
        let _slot = node.run.machine_slots.take(&provider).await;
        is_diskless = machine::prepare_diskless_boot(node, &id).await?;
        node.run.ask("reboot the machine", || provider.reboot(&id)).await?;
        node.run.config.links.disconnect(node.name());
        machine::wait_running(node, &id).await?;
    }
    if is_diskless {
        Box::pin(join::join(node)).await?;
        Box::pin(crate::node::endings::provide(node)).await?;
        Box::pin(configure::restore(node)).await?;
        Box::pin(access::bring_into_force(node)).await?;
        node.record.enrol_token = None;
    } else {
        let status = wait_until_back(node, boot).await?;
        Box::pin(upgrade::require_protocol(node, status)).await?;
        wait_for_boot_steps(node).await?;
        if must_be_healthy {
            let (_, rendered) = configure::render(node).await?;
            let link = node.link()?;
            checks::run_checks(node, &link, &rendered).await?;
        }
    }
    Box::pin(drain::repeat_drains(node)).await?;
    node.leaving = node.record.drained == Some(Drained::Stopped);
    drain::resume(node).await?;
    Ok(finish_as(node, &intent, if before == Phase::Failed { before } else { Phase::Ready }).await?)
}

/// Returns the first answer of its agent after the reboot.
async fn wait_until_back(node: &mut NodeRun<'_>, before: Option<String>) -> Result<StatusReply, Stop> {
    node.enter(Phase::Joining, "its agent, after the restart").await;
    let limits = &node.run.config.limits;
    let deadline = tokio::time::Instant::now() + limits.reach;
    let mut backoff =
        Backoff::new(Duration::from_millis(10).min(limits.pause_first), limits.pause_longest).until(deadline);
    let mut last = "no answer".to_owned();
    loop {
        let link = node.link()?;
        match tokio::time::timeout_at(deadline, link.status()).await {
            Ok(Ok(status)) if before.as_ref() != Some(&status.boot_id) => return Ok(status),
            Ok(Ok(_)) => "it has not rebooted yet".clone_into(&mut last),
            Ok(Err(error)) => last = error.to_string(),
            Err(_) => {}
        }
        let Some(pause) = backoff.pause_before_deadline() else {
            let message = format!("it did not come back within {} s: {last}", limits.reach.as_secs());
            let (name, cluster) = (node.name(), node.run.desired_state.cluster());
            let hint = format!("check `muster logs {name} -c {cluster} --console`, then run `muster up` to continue");
            return Err(Fault::timeout(message, hint).into());
        };
        tokio::time::sleep(pause).await;
    }
}

/// Boot commands and mounts come before checks and work. The agent limits the time of each step.
async fn wait_for_boot_steps(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let limits = &node.run.config.limits;
    let link = node.link()?;
    let mut is_reported = false;
    while let Ok(Ok(status)) = tokio::time::timeout(limits.ask, link.status()).await
        && status.config.is_some_and(|config| config.phase == ConfigPhase::Applying)
    {
        if !std::mem::replace(&mut is_reported, true) {
            node.enter(Phase::Joining, "the steps that run at each boot").await;
        }
        tokio::time::sleep(limits.pause_first).await;
    }
    Ok(())
}

async fn finish_as(node: &mut NodeRun<'_>, intent: &Intent, phase: Phase) -> Result<(), EngineError> {
    if node.record.phase != phase {
        node.record.since = muster_types::Timestamp::now();
    }
    node.record.phase = phase;
    if phase != Phase::Failed {
        node.record.reason = String::new();
    }
    node.finish(intent).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_stopped_before_those_that_they_need() {
        let node = |name: &str, needs: &[&str]| DesiredNode {
            needs: needs.iter().map(|need| GroupName::new(*need).unwrap()).collect(),
            name: NodeName::new(name).unwrap(),
            group: GroupName::new(name.split('-').next().unwrap()).unwrap(),
            provider: String::new(),
            image: None,
            packages: BTreeSet::new(),
            shared_folders: BTreeSet::new(),
            host_folders: Vec::new(),
            size: muster_provider::Size::default(),
            settings: None,
            tags: muster_provider::Tags::new(),
            place: muster_api::GossipConfig::default(),
            machine_hash: String::new(),
            parts: crate::compile::MachineParts::default(),
            on_failure: muster_spec::OnFailure::Keep,
            keep: false,
            timeout: None,
            recipes: std::sync::Arc::default(),
        };
        let nodes = [node("db-1", &[]), node("web-1", &["db"]), node("web-2", &["db"]), node("front-1", &["web"])];
        let desired: BTreeMap<&NodeName, &DesiredNode> = nodes.iter().map(|node| (&node.name, node)).collect();
        let chosen: BTreeSet<NodeName> = nodes.iter().map(|node| node.name.clone()).collect();
        let names = |operation| -> Vec<String> {
            let stages = stages(&chosen, &desired, operation);
            stages.iter().map(|stage| stage.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")).collect()
        };
        assert_eq!(names(NodeOperation::Stop), ["front-1", "web-1 web-2", "db-1"]);
        assert_eq!(names(NodeOperation::Drain), ["db-1 front-1 web-1 web-2"]);
    }
}
