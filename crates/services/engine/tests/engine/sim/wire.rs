//! Simulates the connections to the provider: a request that was sent arrives even if its sender has died.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_engine::NODE_TAG;
use muster_provider::fake::{FakeCloud, FakeProvider};
use muster_provider::{
    Capabilities, Dialer, Finding, Machine, MachineBatch, MachineRequest, PowerOff, Properties, Provider,
    ProviderError, Tags,
};
use muster_stdx::{OnError, Supervisor};
use muster_types::{ClusterName, MachineId};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::links::LoginDialer;
use crate::support::Agents;
use muster_cloud_sim::dice::Dice;
use muster_cloud_sim::life::Life;
use muster_cloud_sim::store::Disk;

/// Lines of the log that a story which fails shows.
const LOG_LINES_MAX: usize = 120;

/// The longest that an order is on its way.
pub(crate) const TRANSIT_MAX: Duration = Duration::from_millis(400);

/// What all processes share: the cloud's end of the wires, and what was seen to go wrong there.
#[derive(Clone)]
pub(crate) struct Exchange {
    pub(crate) cloud: FakeCloud,
    pub(crate) dice: Dice,
    pub(crate) disk: Disk,
    pub(crate) cluster: ClusterName,
    server: Supervisor,
    state: Arc<Mutex<Counter>>,
}

struct Counter {
    start: Instant,
    /// Calls a second that it takes; `None`: all.
    rate: Option<u32>,
    /// When the next call is taken without being turned away.
    next: Option<Instant>,
    wrongs: Vec<String>,
    /// The last orders and what came of them.
    log: VecDeque<String>,
    /// A stranger has made machines: two of a node are none of the engine's doing.
    strange: bool,
}

impl Exchange {
    pub(crate) fn new(dice: &Dice, cluster: ClusterName) -> Self {
        let (cloud, server) = (FakeCloud::new(), Supervisor::new());
        let state = Counter {
            start: Instant::now(),
            rate: None,
            next: None,
            wrongs: Vec::new(),
            log: VecDeque::new(),
            strange: false,
        };
        let state = Arc::new(Mutex::new(state));
        Self { cloud, dice: dice.clone(), disk: Disk::default(), cluster, server, state }
    }

    pub(crate) fn set_rate(&self, rate: Option<u32>) {
        let mut state = self.state.lock();
        (state.rate, state.next) = (rate, None);
    }

    /// What was seen that must never be.
    pub(crate) fn wrongs(&self) -> Vec<String> {
        self.state.lock().wrongs.clone()
    }

    pub(crate) fn note(&self, line: &str) {
        let mut state = self.state.lock();
        if state.log.len() == LOG_LINES_MAX {
            state.log.pop_front();
        }
        let time = state.start.elapsed().as_secs_f32();
        state.log.push_back(format!("{time:9.3} {line}"));
    }

    pub(crate) fn log(&self) -> Vec<String> {
        self.state.lock().log.iter().cloned().collect()
    }

    /// Whether a call is turned away for coming too soon.
    fn throttles(&self) -> bool {
        let mut state = self.state.lock();
        let Some(rate) = state.rate else { return false };
        let now = Instant::now();
        if state.next.is_some_and(|next| now < next) {
            return true;
        }
        state.next = Some(now + Duration::from_secs(1) / rate);
        false
    }

    /// Two machines of one node at a time are one too many.
    fn look_for_twins(&self, made: &Machine) {
        let node = made.tags.get(NODE_TAG);
        let machines = self.cloud.machines();
        let twins: Vec<&Machine> = machines.iter().filter(|machine| machine.tags.get(NODE_TAG) == node).collect();
        let mut state = self.state.lock();
        if twins.len() > 1 && !state.strange {
            let ids: Vec<&str> = twins.iter().map(|machine| machine.id.as_str()).collect();
            state.wrongs.push(format!("{} has machines {}", made.name, ids.join(" and ")));
        }
    }

    fn check_writer(&self, what: &str, life: &Life) {
        let holder = self.disk.holder(&self.cluster);
        if holder != Some(life.pid) {
            self.state
                .lock()
                .wrongs
                .push(format!("process {} gives the order to {what}, and {holder:?} owns", life.pid));
        }
    }
}

/// A provider at the end of a wire.
pub(crate) struct Wire {
    pub(crate) exchange: Exchange,
    pub(crate) provider: FakeProvider,
    pub(crate) agents: Agents,
    pub(crate) life: Life,
}

impl Wire {
    fn order<T, F>(
        &self,
        what: &'static str,
        about: &str,
        work: impl FnOnce(FakeProvider) -> F,
    ) -> impl Future<Output = Answer<T>>
    where
        T: Send + 'static,
        F: Future<Output = Answer<T>> + Send + 'static,
    {
        self.exchange.check_writer(what, &self.life);
        let (exchange, reported) = (self.exchange.clone(), format!("{}: {what} {about}", self.life.pid));
        exchange.note(&reported);
        let work = work(self.provider.clone());
        let work = async move {
            let result = work.await;
            let end = result.as_ref().map_or_else(ToString::to_string, |_| "done".to_owned());
            exchange.note(&format!("{reported}: {end}"));
            result
        };
        self.send(what, |_| work)
    }

    async fn send<T, F>(&self, what: &'static str, work: impl FnOnce(FakeProvider) -> F) -> Answer<T>
    where
        T: Send + 'static,
        F: Future<Output = Answer<T>> + Send + 'static,
    {
        let work = work(self.provider.clone());
        self.life.call(what, self.exchange.carry(what, work)).await
    }
}

type Answer<T> = Result<T, ProviderError>;

impl Exchange {
    async fn carry<T>(&self, what: &'static str, work: impl Future<Output = Answer<T>> + Send + 'static) -> Answer<T>
    where
        T: Send + 'static,
    {
        let (there, back) = (self.dice.milliseconds(200), self.dice.milliseconds(200));
        if self.throttles() {
            tokio::time::sleep(there + back).await;
            return Err(ProviderError::throttled(what, "too many calls"));
        }
        let (answer, answered) = oneshot::channel();
        self.server.spawn("order", OnError::Log, async move {
            tokio::time::sleep(there).await;
            // Its sender may have died.
            drop(answer.send(work.await));
            Ok::<(), Infallible>(())
        });
        let result = answered.await.unwrap();
        tokio::time::sleep(back).await;
        result
    }
}

#[async_trait]
impl Provider for Wire {
    fn properties(&self) -> Properties {
        self.provider.properties()
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities { power_off: Some(self), faults: self.provider.capabilities().faults, ..Capabilities::default() }
    }

    async fn list(&self, tags: &Tags) -> Answer<Vec<Machine>> {
        let tags = tags.clone();
        self.send("list", async move |provider: FakeProvider| provider.list(&tags).await).await
    }

    async fn preflight(&self, wanted: &[MachineBatch]) -> Answer<Vec<Finding>> {
        self.provider.preflight(wanted).await
    }

    async fn create(&self, request: &MachineRequest) -> Answer<Machine> {
        let about = format!("{} {}", request.name, &request.token.as_str()[..4]);
        let (request, exchange) = (request.clone(), self.exchange.clone());
        let work = async move |provider: FakeProvider| {
            let before = exchange.cloud.made().len();
            let made = provider.create(&request).await;
            let after = exchange.cloud.made();
            if after.len() > before
                && let Some(id) = after.last().map(|made| made.id.clone())
            {
                let machines = exchange.cloud.machines();
                machines.iter().filter(|machine| machine.id == id).for_each(|machine| exchange.look_for_twins(machine));
            }
            made
        };
        self.order("create", &about, work).await
    }

    async fn wait_running(&self, id: &MachineId) -> Answer<Machine> {
        let id = id.clone();
        self.send("wait running", async move |provider: FakeProvider| provider.wait_running(&id).await).await
    }

    async fn destroy(&self, id: &MachineId) -> Answer<()> {
        let (about, id) = (id.to_string(), id.clone());
        self.order("destroy", &about, async move |provider: FakeProvider| provider.destroy(&id).await).await
    }

    async fn start(&self, id: &MachineId) -> Answer<()> {
        let (about, id) = (id.to_string(), id.clone());
        self.order("start", &about, async move |provider: FakeProvider| provider.start(&id).await).await
    }

    async fn reboot(&self, id: &MachineId) -> Answer<()> {
        let (about, id) = (id.to_string(), id.clone());
        self.order("reboot", &about, async move |provider: FakeProvider| provider.reboot(&id).await).await
    }

    fn dialer(&self) -> Arc<dyn Dialer> {
        Arc::new(LoginDialer(self.agents.clone()))
    }

    async fn console(&self, id: &MachineId, lines: usize) -> Answer<Vec<String>> {
        let id = id.clone();
        self.send("console", async move |provider: FakeProvider| provider.console(&id, lines).await).await
    }

    async fn release(&self) -> Answer<()> {
        self.order("release", "", async move |provider: FakeProvider| provider.release().await).await
    }
}

#[async_trait]
impl PowerOff for Wire {
    async fn stop(&self, id: &MachineId) -> Answer<()> {
        let (about, id) = (id.to_string(), id.clone());
        self.order("stop", &about, async move |provider: FakeProvider| provider.stop(&id).await).await
    }
}
