//! Holds the machines, agents and store that outlive an engine, and creates engines for them.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use muster_api::{Event, EventBody};
use muster_engine::{Engine, EngineConfig, EngineError, Limits, NodeOrder, Outcome, Overrides, Providers};
use muster_plan::{Plan, Policy};
use muster_provider::fake::{FakeCloud, Made};
use muster_store::{LeaseHolder, NodeRecord, Store as _};
use muster_store_sql::SqlStore;
use muster_types::{ClusterName, NodeName, Phase};
use tempfile::TempDir;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::mortal::Mortal;
use super::{Agents, Mortality, TestDesiredState};

/// The cloud, the agents on its machines, and the state on disk.
pub(crate) struct World {
    pub(crate) cloud: FakeCloud,
    /// The cloud of a second provider.
    pub(crate) other: Option<FakeCloud>,
    pub(crate) agents: Agents,
    pub(crate) store: SqlStore,
    /// Holds the state until the test ends.
    folder: TempDir,
}

/// One engine, as a process would have it, and what it told.
pub(crate) struct Process {
    pub(crate) engine: Engine,
    pub(crate) events: mpsc::Receiver<Event>,
}

/// Waits of a test: as short as they can be, and long enough for a busy machine.
fn limits() -> Limits {
    Limits {
        pause_first: Duration::from_millis(1),
        pause_longest: Duration::from_millis(4),
        reach: Duration::from_secs(10),
        // Long: nodes that never join are not in the way.
        gather: Duration::from_secs(5),
        ..Limits::default()
    }
}

impl World {
    pub(crate) fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let cloud = FakeCloud::new();
        let store = SqlStore::open(&folder.path().join("muster.db")).unwrap();
        Self { agents: Agents::new(&cloud), cloud, other: None, store, folder }
    }

    /// With a second provider, called `other`. Both clouds number their machines from 1.
    pub(crate) fn on_two_providers() -> Self {
        Self::new().with_other(FakeCloud::in_network(Ipv4Addr::new(10, 65, 0, 0)))
    }

    pub(crate) fn with_other(self, other: FakeCloud) -> Self {
        Self { agents: self.agents.and("other", &other), other: Some(other), ..self }
    }

    pub(crate) fn clouds(&self) -> impl Iterator<Item = &FakeCloud> {
        std::iter::once(&self.cloud).chain(&self.other)
    }

    /// All machines that were ever created.
    pub(crate) fn made(&self) -> Vec<Made> {
        self.clouds().flat_map(FakeCloud::made).collect()
    }

    fn providers(&self, life: &Mortality) -> Providers {
        let mortal = |cloud: &FakeCloud| Arc::new(Mortal { inner: cloud.provider(), life: life.clone() });
        let first = Providers::new("fake", mortal(&self.cloud));
        match &self.other {
            Some(other) => first.and("other", mortal(other)),
            None => first,
        }
    }

    pub(crate) fn process(&self) -> Process {
        self.process_with(&Mortality::default(), |_| {})
    }

    /// A process that dies as planned, with a configuration of its own.
    pub(crate) fn process_with(&self, life: &Mortality, adjust: impl FnOnce(&mut EngineConfig)) -> Process {
        let (sender, events) = mpsc::channel(100_000);
        let mut config = EngineConfig {
            store: Arc::new(Mortal { inner: self.store.clone(), life: life.clone() }),
            providers: self.providers(life),
            ca_pem: "the certificate of a CA".to_owned(),
            first_ca_pem: "the certificate of a CA".to_owned(),
            links: Arc::new(Mortal { inner: Arc::new(self.agents.clone()), life: life.clone() }),
            holder: dead_holder(),
            concurrency_max: 32,
            events: sender,
            limits: limits(),
            clock: Arc::new(muster_engine::SystemClock),
            policy: Policy::default(),
            drain: muster_engine::Drain::AsDeclared,
            redactor: muster_engine::Redactor::default(),
        };
        adjust(&mut config);
        Process { engine: Engine::new(config), events }
    }

    /// The same machines, and a state that knows nothing.
    pub(crate) fn forget(self) -> Self {
        let Self { store, folder, .. } = Self::new();
        Self { store, folder, ..self }
    }

    /// The same machines, for another owner with a separate state.
    pub(crate) fn beside(&self) -> Self {
        let (cloud, other, agents) = (self.cloud.clone(), self.other.clone(), self.agents.clone());
        Self { cloud, other, agents, ..Self::new() }
    }

    /// A new process makes the cluster what the file says.
    pub(crate) async fn up(&self, desired_state: &TestDesiredState) -> Outcome {
        self.process().up(desired_state).await.unwrap()
    }

    pub(crate) async fn plan(&self, desired_state: &TestDesiredState) -> Plan {
        self.process().engine.plan(desired_state).await.unwrap().plan().clone()
    }

    pub(crate) async fn down(&self, desired_state: &TestDesiredState) -> Outcome {
        self.process().down(&desired_state.cluster, CancellationToken::new()).await.unwrap()
    }

    pub(crate) async fn records(&self, desired_state: &TestDesiredState) -> Vec<NodeRecord> {
        self.store.nodes(&desired_state.cluster).await.unwrap()
    }

    /// Every node has one machine, one enrolment and its own configuration; nothing else is there or left open.
    pub(crate) async fn assert_true_to(&self, desired_state: &TestDesiredState) {
        let plan = self.plan(desired_state).await;
        assert!(plan.is_empty(), "{plan}");
        let nodes: u32 = desired_state.groups.iter().map(|group| group.count).sum();
        let machines = self.agents.machines();
        assert_eq!(machines.len(), nodes as usize, "one machine each");
        for machine in &machines {
            assert_eq!(self.agents.memory(&machine.id).enrolments, 1, "{} is enrolled once", machine.name);
            assert_eq!(machine.tags["colour"], "green");
        }
        assert_eq!(self.store.open_intents(&desired_state.cluster).await.unwrap(), []);
        for record in self.records(desired_state).await {
            assert_eq!(record.phase, Phase::Ready, "{}: {}", record.name, record.reason);
            assert_eq!(record.enrol_token, None, "{} keeps no secret that was used", record.name);
        }
    }

    /// Nothing is left anywhere.
    pub(crate) async fn assert_gone(&self, desired_state: &TestDesiredState) {
        assert_eq!(self.agents.machines(), [], "no machine is left");
        assert!(!self.clouds().any(FakeCloud::is_shared_left), "what machines share is released");
        assert_eq!(self.store.cluster(&desired_state.cluster).await.unwrap(), None);
        assert_eq!(self.records(desired_state).await, []);
        assert_eq!(self.store.open_intents(&desired_state.cluster).await.unwrap(), []);
    }
}

impl Process {
    pub(crate) async fn up(&self, desired_state: &TestDesiredState) -> Result<Outcome, EngineError> {
        self.up_with(desired_state, &Overrides::default()).await
    }

    pub(crate) async fn up_with(
        &self,
        desired_state: &TestDesiredState,
        overrides: &Overrides,
    ) -> Result<Outcome, EngineError> {
        self.engine.lease(&desired_state.cluster).await?;
        let plan = self.engine.plan_with(desired_state, overrides).await?;
        self.engine.up(desired_state, plan, CancellationToken::new()).await
    }

    pub(crate) async fn operate(&self, desired_state: &TestDesiredState, order: NodeOrder<'_>) -> Outcome {
        self.engine.lease(&desired_state.cluster).await.unwrap();
        let plan = self.engine.plan_operation(desired_state, order, &Overrides::default()).await.unwrap();
        self.engine.operate(desired_state, plan, CancellationToken::new()).await.unwrap()
    }

    pub(crate) async fn down(&self, cluster: &ClusterName, token: CancellationToken) -> Result<Outcome, EngineError> {
        self.engine.lease(cluster).await?;
        let plan = self.engine.plan_removal(cluster).await?;
        self.engine.down(plan, token).await
    }

    /// The events so far.
    pub(crate) fn reported(&mut self) -> Vec<EventBody> {
        std::iter::from_fn(|| self.events.try_recv().ok()).map(|event| event.body).collect()
    }

    /// The phases that a node went through, in order.
    pub(crate) fn phases(reported: &[EventBody], of: &NodeName) -> Vec<Phase> {
        let mut phases: Vec<Phase> = reported
            .iter()
            .filter_map(|body| match body {
                EventBody::Phase { node, phase, .. } if node == of => Some(*phase),
                _ => None,
            })
            .collect();
        phases.dedup();
        phases
    }
}

/// A process of this boot that has ended: the next one may take over its lease at once.
pub(crate) fn dead_holder() -> LeaseHolder {
    let boot_id = std::io::read_to_string(std::fs::File::open("/proc/sys/kernel/random/boot_id").unwrap()).unwrap();
    LeaseHolder {
        host: "here".to_owned(),
        boot_id: boot_id.trim().to_owned(),
        pid: u32::MAX,
        start_ticks: 0,
        command: "test".to_owned(),
    }
}
