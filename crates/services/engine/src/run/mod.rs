//! Defines the shared state of a run, and the function through which all provider calls are made.

pub(crate) mod backups;
pub(crate) mod fault;
pub(crate) mod image_builds;
pub(crate) mod machines;
pub(crate) mod outcome;
pub(crate) mod retry;
pub(crate) mod revocation;
mod seeds;
pub(crate) mod stragglers;
pub(crate) mod trial_agent;
pub(crate) mod tunnels;

use std::collections::BTreeSet;
use std::future::Future;
use std::time::Duration;

use muster_plan::{Plan, ResourceChange, TurnRules, Verb};
use muster_provider::{ProviderError, Status};
use muster_stdx::Backoff;
use muster_store::Drained;
use muster_types::{Generation, GroupName, NodeName};
use tokio::sync::Semaphore;

use crate::agents::link::Replies;
use crate::compile::DesiredNode;
use crate::config::EngineConfig;
use crate::desired_state::DesiredState;
use crate::engine::events::Emitter;
use crate::engine::lease::LeaseGuard;
use crate::inspect::held_data::{recreated, resuming_groups};
use crate::inspect::observe::Observation;
use crate::inspect::ownership::tagged_generation;
use crate::inspect::protection::protected_without_record;
use crate::members::state::{InitialState, RunState};
use crate::planning::change_rules::together::Together;
use crate::rollout::turns::SharedTurns;
use crate::rollout::{Driver, ServiceUpdates};
use crate::run::fault::{Fault, Stop};
use crate::run::image_builds::ImageBuilds;
use crate::run::machines::{MachineLists, MachineSlots};
use crate::run::seeds::SeedNodes;
use crate::run::stragglers::StragglerDetector;

/// A jump host drops connections from the tenth on that has not logged in yet.
const LOGINS_MAX: usize = 8;
/// Log-ins ahead of a change leave room for those that confirm one.
const EARLY_LOGINS_MAX: usize = LOGINS_MAX / 2;
/// Settings for access are undone after a minute, so they must not wait long for their log-in.
const ACCESS_TRIALS_MAX: usize = LOGINS_MAX * 2;

/// What every step of a run needs.
#[derive(Clone, Copy)]
pub(crate) struct RunContext<'a> {
    pub(crate) config: &'a EngineConfig,
    pub(crate) hold: &'a LeaseGuard,
    pub(crate) emitter: &'a Emitter,
    pub(crate) rollout: &'a Driver,
    pub(crate) service_updates: Option<&'a dyn ServiceUpdates>,
}

impl<'a> RunContext<'a> {
    pub(crate) fn new(
        config: &'a EngineConfig,
        hold: &'a LeaseGuard,
        emitter: &'a Emitter,
        rollout: &'a Driver,
    ) -> Self {
        Self { config, hold, emitter, rollout, service_updates: None }
    }
}

/// The cluster at the start of a run.
pub(crate) struct Start<'a> {
    pub(crate) desired: &'a [DesiredNode],
    pub(crate) observation: &'a Observation,
    pub(crate) replies: &'a Replies,
    pub(crate) known: InitialState,
    pub(crate) together: &'a [Together],
}

pub(crate) struct Run<'a> {
    pub(crate) config: &'a EngineConfig,
    pub(crate) hold: &'a LeaseGuard,
    pub(crate) emitter: &'a Emitter,
    pub(crate) owner_tag: &'a str,
    /// The generation of the last takeover, which new machines get as a tag.
    pub(crate) taken_over_at: Option<Generation>,
    pub(crate) desired_state: &'a dyn DesiredState,
    /// What the plan allows besides its actions on nodes.
    pub(crate) changes: &'a [ResourceChange],
    pub(crate) protected_without_record: std::collections::BTreeSet<muster_types::NodeName>,
    /// What the agents answered before the run.
    pub(crate) replies: &'a Replies,
    pub(crate) state: RunState,
    pub(crate) seeds: SeedNodes,
    pub(crate) image_builds: ImageBuilds,
    /// What the owner has fetched for nodes, by the names of these files.
    pub(crate) downloads: tokio::sync::Mutex<std::collections::BTreeMap<String, std::io::Result<tempfile::TempDir>>>,
    /// Limits concurrent provider calls.
    pub(crate) machine_slots: MachineSlots,
    /// Limits concurrent work on agents.
    pub(crate) agent_slots: Semaphore,
    pub(crate) rollout: &'a Driver,
    /// Whether the file may give access that an edit has ended before it was taken back.
    pub(crate) restores_access: bool,
    pub(crate) turns: SharedTurns,
    /// The groups in which a node waits for its batch before it gets a new machine, and so a new address.
    pub(crate) replacing: BTreeSet<GroupName>,
    pub(crate) login_slots: Semaphore,
    pub(crate) early_login_slots: Semaphore,
    pub(crate) access_slots: Semaphore,
    /// The nodes that an operator has drained before the run.
    pub(crate) drained: Vec<&'a NodeName>,
    /// The nodes that get a machine for one that has disappeared, until they claim their data anew.
    pub(crate) with_lost_data: parking_lot::Mutex<BTreeSet<NodeName>>,
    /// See `resuming_groups`.
    pub(crate) resuming: BTreeSet<GroupName>,
    /// Held while a node runs commands that only one node of the cluster may run.
    pub(crate) once: tokio::sync::Mutex<()>,
    pub(crate) together: &'a [Together],
    /// Why nodes of these sets cannot go on.
    pub(crate) joint_faults: parking_lot::Mutex<std::collections::BTreeMap<NodeName, Fault>>,
    pub(crate) pace: StragglerDetector,
    pub(crate) machine_lists: MachineLists,
}

impl<'a> Run<'a> {
    /// `plan`: the plan that the run executes; `None` if it creates no machines.
    pub(crate) fn new(
        context: RunContext<'a>,
        desired_state: &'a dyn DesiredState,
        start: Start<'a>,
        plan: Option<&'a Plan>,
    ) -> Self {
        let RunContext { config, hold, emitter, rollout, .. } = context;
        let Start { desired, observation, replies, known, together } = start;
        emitter.redactor.learn(&known.members);
        // Later batches move to a new port only after the first one has joined.
        let seed_port = desired.first().filter(|_| rollout.plan.has_batches()).map(|node| node.place.port);
        let drained = observation.records.values().filter(|record| record.drained == Some(Drained::Asked));
        let resuming = plan.map(|plan| resuming_groups(desired, observation, plan)).unwrap_or_default();
        let quorums = desired.iter().filter(|node| node.recipes.one_at_a_time && !resuming.contains(&node.group));
        let rules = TurnRules {
            changes_max: config.policy.batch.map(|batch| batch.of(desired.len())),
            quorums: quorums.map(|node| node.group.clone()).collect(),
            set_sizes: together.iter().map(|set| set.nodes.len()).collect(),
        };

        let actions = plan.map(Plan::actions).unwrap_or_default();
        let replacing = rollout.update(|machine| {
            machine.begin_round(actions);
            let later = actions.iter().filter(|it| it.verb == Verb::Replace && machine.batch_of(&it.node).is_some());
            later.map(|action| action.group.clone()).collect()
        });
        Self {
            config,
            hold,
            emitter,
            owner_tag: &observation.owner_tag,
            taken_over_at: tagged_generation(observation.machines.values()),
            desired_state,
            changes: plan.map(Plan::changes).unwrap_or_default(),
            replies,
            protected_without_record: protected_without_record(observation, replies),
            state: RunState::new(desired, known, plan.map(moving).unwrap_or_default()),
            seeds: SeedNodes::of(replies, observation, seed_port),
            downloads: tokio::sync::Mutex::default(),
            image_builds: ImageBuilds::new(config, desired_state),
            machine_slots: MachineSlots::new(config),
            agent_slots: Semaphore::new(config.limits.agents_max),
            rollout,
            restores_access: rollout.plan.restores_access,
            replacing,
            turns: SharedTurns::new(rules),
            login_slots: Semaphore::new(LOGINS_MAX),
            early_login_slots: Semaphore::new(EARLY_LOGINS_MAX),
            access_slots: Semaphore::new(ACCESS_TRIALS_MAX),
            resuming,
            with_lost_data: plan.map(|plan| recreated(observation, plan)).unwrap_or_default().into(),
            drained: drained.map(|record| &record.name).collect(),
            once: tokio::sync::Mutex::default(),
            together,
            joint_faults: parking_lot::Mutex::default(),
            pace: plan.map(StragglerDetector::new).unwrap_or_default(),
            machine_lists: MachineLists::new(&config.providers),
        }
    }

    pub(crate) fn generation(&self) -> Generation {
        self.hold.generation()
    }

    /// Maximum age of a list for callers that poll.
    pub(crate) fn moment(&self) -> Duration {
        self.config.limits.pause_longest / 5
    }

    pub(crate) async fn ask<T, F>(&self, operation: &'static str, call: impl Fn() -> F) -> Result<T, Stop>
    where
        F: Future<Output = Result<T, ProviderError>>,
    {
        ask(self.config, self.hold, ProviderCall { operation, limit: self.config.limits.provider_call }, call).await
    }
}

/// The nodes whose changes may affect the configuration of others.
fn moving(plan: &Plan) -> BTreeSet<NodeName> {
    let moving = plan.actions().iter().filter(|action| !action.extra && action.verb != Verb::Keep && !action.follows);
    moving.map(|action| action.node.clone()).collect()
}

/// What a provider is called for, and how long that may take.
#[derive(Clone, Copy)]
pub(crate) struct ProviderCall {
    pub(crate) operation: &'static str,
    pub(crate) limit: Duration,
}

/// Calls the provider, and retries temporary errors. The lease is checked before each attempt.
pub(crate) async fn ask<T, F>(
    config: &EngineConfig,
    hold: &LeaseGuard,
    ProviderCall { operation, limit }: ProviderCall,
    call: impl Fn() -> F,
) -> Result<T, Stop>
where
    F: Future<Output = Result<T, ProviderError>>,
{
    let limits = &config.limits;
    let mut backoff = Backoff::new(limits.pause_first, limits.pause_longest);
    let mut uncertain = false;
    let mut attempt = 0;
    let deadline = tokio::time::Instant::now() + limit;
    loop {
        attempt += 1;
        hold.check()?;
        let error = match tokio::time::timeout(limit, call()).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => error,
            Err(_) => {
                let message = format!("no answer from the provider within {} s: {operation}", limit.as_secs());
                let hint = "run the same command again; it continues with what was started";
                return Err(Fault { uncertain: true, ..Fault::timeout(message, hint) }.into());
            }
        };
        let pause = backoff.pause();
        if error.status == Status::Throttled && tokio::time::Instant::now() + pause < deadline {
            // A throttled call was not executed and does not count as an attempt.
            attempt -= 1;
        } else {
            uncertain |= error.status == Status::Temporary;
            if !error.is_temporary() || attempt >= limits.provider_tries_max {
                return Err(Fault { uncertain, ..Fault::provider(&error) }.into());
            }
        }
        tokio::time::sleep(pause).await;
    }
}
