//! The owner of a simulated cluster: its state, its agents, and an engine for each of its processes.

use std::sync::Arc;
use std::time::Duration;

use muster_engine::{Clock as _, Drain, Engine, EngineConfig, Limits, Providers};
use muster_plan::Policy;
use muster_provider::Provider;
use muster_store::LeaseHolder;
use muster_types::NodeName;
use tokio::time::Instant;

use crate::agents::Agents;
use crate::clock::SimClock;
use crate::dice::Dice;
use crate::life::Life;
use crate::store::{Disk, SimStore};

pub struct Owner {
    pub(crate) disk: Disk,
    dice: Dice,
    agents: Agents,
    clock: SimClock,
}

impl Owner {
    /// Needs a runtime with paused time.
    pub fn new(dice: Dice) -> Self {
        Self { disk: Disk::default(), dice, agents: Agents::default(), clock: SimClock { start: Instant::now() } }
    }

    /// The nodes whose agents have got an order since the last call.
    pub fn take_ordered_nodes(&self) -> Vec<NodeName> {
        std::mem::take(&mut self.agents.ordered.lock())
    }

    pub fn engine(&self, life: &Life, provider: Arc<dyn Provider>, policy: Policy) -> Engine {
        let (disk, dice, clock) = (self.disk.clone(), self.dice.clone(), self.clock);
        let (host, boot_id, command) = ("here".to_owned(), "this".to_owned(), "muster".to_owned());
        Engine::new(EngineConfig {
            store: Arc::new(SimStore { disk, life: life.clone(), dice, wall: Arc::new(move || clock.now()) }),
            providers: Providers::new("fake", provider),
            ca_pem: "a certificate".to_owned(),
            first_ca_pem: "a certificate".to_owned(),
            links: Arc::new(self.agents.clone()),
            holder: LeaseHolder { host, boot_id, pid: life.pid, start_ticks: 0, command },
            concurrency_max: 32,
            events: tokio::sync::mpsc::channel(1).0,
            limits: Limits { pause_longest: Duration::from_secs(30), ..Limits::default() },
            clock: Arc::new(clock),
            policy,
            drain: Drain::Skip,
            redactor: muster_engine::Redactor::default(),
        })
    }
}
