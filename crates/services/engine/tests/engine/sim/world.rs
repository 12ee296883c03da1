//! Simulates providers, nodes and a disk that outlive processes. Time advances only while all tasks wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use muster_api::Event;
use muster_cloud_sim::clock::SimClock;
use muster_engine::{Clock as _, Drain, Engine, EngineConfig, EngineError, Limits, Outcome, Providers};
use muster_plan::Policy;
use muster_store::LeaseHolder;
use muster_types::ClusterName;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::links::{Links, Losses};
use super::ordering::OrderedStore;
use super::wire::{Exchange, TRANSIT_MAX, Wire};
use crate::support::{Agents, TestDesiredState};
use muster_cloud_sim::dice::Dice;
use muster_cloud_sim::life::{Life, ProcessFault};
use muster_cloud_sim::store::{SimStore, WallClock};

/// How long the cloud's lists may lag behind.
pub(crate) const LAG_MAX: Duration = Duration::from_secs(20);

/// Far longer than any run may take, in the time of the story.
const RUN_MAX: Duration = Duration::from_hours(12);

/// How a process ended.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a story has one at a time")]
pub(crate) enum End {
    Died,
    /// Another process holds the lease.
    Locked,
    Ended(Result<Outcome, EngineError>),
}

pub(crate) struct SimWorld {
    pub(crate) dice: Dice,
    pub(crate) exchange: Exchange,
    pub(crate) agents: Agents,
    pub(crate) losses: Arc<Mutex<Losses>>,
    clock: SimClock,
    born: AtomicU32,
}

/// One process: an engine, and what becomes of it.
pub(crate) struct SimProcess {
    pub(crate) engine: Engine,
    pub(crate) life: Life,
    pub(crate) store: SimStore,
    pub(crate) events: mpsc::Receiver<Event>,
}

impl SimWorld {
    pub(crate) fn new(seed: u64, cluster: ClusterName) -> Self {
        let dice = Dice::new(seed);
        let exchange = Exchange::new(&dice, cluster);
        exchange.cloud.change_properties(|properties| properties.visible_within = LAG_MAX + TRANSIT_MAX);
        let agents = Agents::new(&exchange.cloud);
        Self {
            dice,
            exchange,
            agents,
            losses: Arc::default(),
            clock: SimClock { start: Instant::now() },
            born: AtomicU32::new(0),
        }
    }

    /// Runs `up` in a new process that is neither killed nor frozen.
    pub(crate) async fn up(&self, desired_state: &TestDesiredState) -> Outcome {
        let process = self.process(None, Policy::default());
        let plan = process.engine.plan(desired_state).await.unwrap();
        process.engine.up(desired_state, plan, CancellationToken::new()).await.unwrap()
    }

    /// Runs the work of a process until it ends or the process dies.
    pub(crate) async fn live(&self, life: &Life, work: impl Future<Output = Result<Outcome, EngineError>>) -> End {
        let end = tokio::select! {
            biased;
            () = life.died() => End::Died,
            () = tokio::time::sleep(RUN_MAX) => panic!("process {} waits for ever", life.pid),
            result = Box::pin(life.run(work)) => match result {
                Err(EngineError::Locked { .. }) => End::Locked,
                result => End::Ended(result),
            },
        };
        self.exchange.disk.process_ended(life.pid);
        let last = life.calls().last().copied().unwrap_or_default();
        let words = match &end {
            End::Died => format!("died at {last}"),
            End::Locked => "locked".to_owned(),
            End::Ended(Ok(outcome)) => format!("{:?}", outcome.exit),
            End::Ended(Err(error)) => muster_stdx::chain(error),
        };
        self.exchange.note(&format!("{}: {words}", life.pid));
        end
    }

    pub(crate) fn process(&self, mishap: Option<(usize, ProcessFault)>, policy: Policy) -> SimProcess {
        let pid = self.born.fetch_add(1, Ordering::Relaxed) + 1;
        let life = Life::new(pid, mishap);
        self.exchange.disk.process_started(pid);
        let clock = self.clock;
        let wall: WallClock = Arc::new(move || clock.now());
        let (disk, dice) = (self.exchange.disk.clone(), self.dice.clone());
        let store = SimStore { disk, life: life.clone(), dice: dice.clone(), wall };
        let wire = Wire {
            exchange: self.exchange.clone(),
            provider: self.exchange.cloud.provider(),
            agents: self.agents.clone(),
            life: life.clone(),
        };
        // More than any run here tells: few of them are listened to.
        let (sender, events) = mpsc::channel(100_000);
        let engine = Engine::new(EngineConfig {
            store: Arc::new(OrderedStore(store.clone())),
            providers: Providers::new("fake", Arc::new(wire)),
            ca_pem: "the certificate of a CA".to_owned(),
            first_ca_pem: "the certificate of a CA".to_owned(),
            links: Arc::new(Links {
                agents: self.agents.clone(),
                losses: Arc::clone(&self.losses),
                dice,
                life: life.clone(),
            }),
            holder: LeaseHolder {
                host: "here".to_owned(),
                boot_id: "this".to_owned(),
                pid,
                start_ticks: 0,
                command: "muster up".to_owned(),
            },
            concurrency_max: 32,
            events: sender,
            limits: Limits::default(),
            clock: Arc::new(clock),
            policy,
            drain: Drain::AsDeclared,
            redactor: muster_engine::Redactor::default(),
        });
        SimProcess { engine, life, store, events }
    }
}
