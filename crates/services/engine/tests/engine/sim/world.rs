//! Simulates providers, nodes and a disk that outlive processes. Time advances only while all tasks wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use muster_api::Event;
use muster_cloud_sim::clock::SimClock;
use muster_engine::{Clock as _, Drain, Engine, EngineConfig, Limits, Outcome, Providers};
use muster_plan::Policy;
use muster_store::LeaseHolder;
use muster_types::ClusterName;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::wire::{Exchange, Links, TRANSIT_MAX, Wire};
use crate::support::{Agents, TestDesiredState};
use muster_cloud_sim::dice::Dice;
use muster_cloud_sim::life::{Life, ProcessFault};
use muster_cloud_sim::store::{SimStore, WallClock};

/// How long the cloud's lists may lag behind.
pub(crate) const LAG_MAX: Duration = Duration::from_secs(20);

pub(crate) struct SimWorld {
    pub(crate) dice: Dice,
    pub(crate) exchange: Exchange,
    pub(crate) agents: Agents,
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
        Self { dice, exchange, agents, clock: SimClock { start: Instant::now() }, born: AtomicU32::new(0) }
    }

    /// Runs `up` in a new process that is neither killed nor frozen.
    pub(crate) async fn up(&self, desired_state: &TestDesiredState) -> Outcome {
        let process = self.process(None, Policy::default());
        let plan = process.engine.plan(desired_state).await.unwrap();
        process.engine.up(desired_state, plan, CancellationToken::new()).await.unwrap()
    }

    pub(crate) fn process(&self, mishap: Option<(usize, ProcessFault)>, policy: Policy) -> SimProcess {
        let pid = self.born.fetch_add(1, Ordering::Relaxed) + 1;
        let life = Life::new(pid, mishap);
        self.exchange.disk.process_started(pid);
        let clock = self.clock;
        let wall: WallClock = Arc::new(move || clock.now());
        let (disk, dice) = (self.exchange.disk.clone(), self.dice.clone());
        let store = SimStore { disk, life: life.clone(), dice: dice.clone(), wall };
        let wire =
            Wire { exchange: self.exchange.clone(), provider: self.exchange.cloud.provider(), life: life.clone() };
        // More than any run here tells: few of them are listened to.
        let (sender, events) = mpsc::channel(100_000);
        let engine = Engine::new(EngineConfig {
            store: Arc::new(store.clone()),
            providers: Providers::new("fake", Arc::new(wire)),
            ca_pem: "the certificate of a CA".to_owned(),
            first_ca_pem: "the certificate of a CA".to_owned(),
            links: Arc::new(Links { inner: self.agents.clone(), dice, life: life.clone() }),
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
            redact: Vec::new(),
        });
        SimProcess { engine, life, store, events }
    }
}
