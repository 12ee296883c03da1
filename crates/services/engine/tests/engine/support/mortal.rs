//! Ends an engine at any of its calls: store, provider and agents are wrapped, and the chosen call never returns.

use std::future::pending;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use async_trait::async_trait;
use muster_api::Event;
use muster_api::{AgentRoute, ApplyEvent, ApplyRequest, Check, CheckEvent, StatusReply};
use muster_engine::{AgentLink, AgentLinks, Invitation, LinkError, LinkStream, RunEvent, RunInput};
use muster_provider::fake::{Edge, FakeProvider};
use muster_provider::{
    BuildProgress, BuiltImage, Capabilities, Dialer, Finding, ImageBuilder, ImageId, ImageRequest, Machine,
    MachineBatch, MachineRequest, PowerOff, Properties, Provider, ProviderError, Tags,
};
use muster_store::{ClusterRecord, Intent, IntentId, Lease, LeaseHolder, NodeRecord, Revision, Store, StoreError};
use muster_store_sql::SqlStore;
use muster_types::{ClusterName, Generation, MachineId, NodeName, Redacted};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::sync::watch;

/// One engine's life, counted in calls.
#[derive(Clone, Default)]
pub(crate) struct Mortality {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    plan: Mutex<Plan>,
    dead: watch::Sender<bool>,
}

#[derive(Default)]
struct Plan {
    /// What was called, in order.
    calls: Vec<&'static str>,
    death: Option<(usize, Edge)>,
}

impl Mortality {
    /// Dies at the `call`-th call, counted from 1.
    pub(crate) fn at(call: usize, edge: Edge) -> Self {
        let mortality = Self::default();
        mortality.plan().death = Some((call, edge));
        mortality
    }

    /// The calls so far.
    pub(crate) fn calls(&self) -> Vec<&'static str> {
        self.plan().calls.clone()
    }

    pub(crate) async fn died(&self) {
        self.shared.dead.subscribe().wait_for(|dead| *dead).await.unwrap();
    }

    fn plan(&self) -> parking_lot::MutexGuard<'_, Plan> {
        self.shared.plan.lock()
    }

    async fn call<T>(&self, what: &'static str, call: impl Future<Output = T> + Send) -> T {
        let dies = {
            let mut plan = self.plan();
            plan.calls.push(what);
            let number = plan.calls.len();
            plan.death.filter(|(at, _)| *at == number).map(|(_, edge)| edge)
        };
        if dies == Some(Edge::Before) {
            self.shared.dead.send_replace(true);
        }
        self.hang_if_dead().await;
        let result = call.await;
        if dies == Some(Edge::After) {
            self.shared.dead.send_replace(true);
        }
        self.hang_if_dead().await;
        result
    }

    async fn hang_if_dead(&self) {
        if *self.shared.dead.borrow() {
            pending::<()>().await;
        }
    }
}

/// Something that an engine calls.
#[derive(Clone)]
pub(crate) struct Mortal<T> {
    pub(crate) inner: T,
    pub(crate) life: Mortality,
}

#[async_trait]
impl Store for Mortal<SqlStore> {
    fn documents(&self) -> muster_store::Documents {
        self.inner.documents()
    }

    async fn clusters(&self) -> Result<Vec<ClusterRecord>, StoreError> {
        self.life.call("clusters", self.inner.clusters()).await
    }

    async fn cluster(&self, name: &ClusterName) -> Result<Option<ClusterRecord>, StoreError> {
        self.life.call("cluster", self.inner.cluster(name)).await
    }

    async fn put_cluster(&self, record: &ClusterRecord, under: Generation) -> Result<Revision, StoreError> {
        self.life.call("put cluster", self.inner.put_cluster(record, under)).await
    }

    async fn remove_cluster(&self, name: &ClusterName, under: Generation) -> Result<(), StoreError> {
        self.life.call("remove cluster", self.inner.remove_cluster(name, under)).await
    }

    async fn nodes(&self, cluster: &ClusterName) -> Result<Vec<NodeRecord>, StoreError> {
        self.life.call("nodes", self.inner.nodes(cluster)).await
    }

    async fn put_node(&self, record: &NodeRecord, under: Generation) -> Result<Revision, StoreError> {
        self.life.call("put node", self.inner.put_node(record, under)).await
    }

    async fn remove_node(&self, cluster: &ClusterName, node: &NodeName, under: Generation) -> Result<(), StoreError> {
        self.life.call("remove node", self.inner.remove_node(cluster, node, under)).await
    }

    async fn begin(&self, intent: &Intent, under: Generation) -> Result<(), StoreError> {
        self.life.call("begin", self.inner.begin(intent, under)).await
    }

    async fn finish(
        &self,
        cluster: &ClusterName,
        id: &IntentId,
        node: Option<&NodeRecord>,
        under: Generation,
    ) -> Result<Revision, StoreError> {
        self.life.call("finish", self.inner.finish(cluster, id, node, under)).await
    }

    async fn open_intents(&self, cluster: &ClusterName) -> Result<Vec<Intent>, StoreError> {
        self.life.call("open intents", self.inner.open_intents(cluster)).await
    }

    async fn append_events(&self, cluster: &ClusterName, events: &[Event]) -> Result<(), StoreError> {
        self.life.call("append events", self.inner.append_events(cluster, events)).await
    }

    async fn events_after(
        &self,
        cluster: &ClusterName,
        number: u64,
        limit: usize,
    ) -> Result<Vec<(Event, u64)>, StoreError> {
        self.life.call("events", self.inner.events_after(cluster, number, limit)).await
    }

    async fn acquire(&self, cluster: &ClusterName, holder: &LeaseHolder, ttl_ms: u64) -> Result<Lease, StoreError> {
        self.life.call("acquire", self.inner.acquire(cluster, holder, ttl_ms)).await
    }

    async fn generation(&self, cluster: &ClusterName) -> Result<Generation, StoreError> {
        self.inner.generation(cluster).await
    }

    /// Not counted: it comes when it comes.
    async fn renew(&self, lease: &Lease, ttl_ms: u64) -> Result<Lease, StoreError> {
        self.life.hang_if_dead().await;
        self.inner.renew(lease, ttl_ms).await
    }

    async fn release(&self, lease: &Lease) -> Result<(), StoreError> {
        self.life.call("release lease", self.inner.release(lease)).await
    }

    async fn raise(&self, lease: &Lease, newest: Generation) -> Result<Lease, StoreError> {
        self.life.call("raise lease", self.inner.raise(lease, newest)).await
    }
}

#[async_trait]
impl Provider for Mortal<FakeProvider> {
    fn properties(&self) -> Properties {
        self.inner.properties()
    }

    fn capabilities(&self) -> Capabilities<'_> {
        let inner = self.inner.capabilities();
        let mortal = |inner| Arc::new(Mortal { inner, life: self.life.clone() }) as Arc<dyn ImageBuilder>;
        Capabilities { power_off: Some(self), image_builder: inner.image_builder.clone().map(mortal), ..inner }
    }

    async fn list(&self, tags: &Tags) -> Result<Vec<Machine>, ProviderError> {
        self.life.call("list", self.inner.list(tags)).await
    }

    async fn preflight(&self, wanted: &[MachineBatch]) -> Result<Vec<Finding>, ProviderError> {
        self.inner.preflight(wanted).await
    }

    async fn create(&self, request: &MachineRequest) -> Result<Machine, ProviderError> {
        self.life.call("create", self.inner.create(request)).await
    }

    async fn wait_running(&self, id: &MachineId) -> Result<Machine, ProviderError> {
        self.life.call("wait running", self.inner.wait_running(id)).await
    }

    async fn destroy(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.life.call("destroy", self.inner.destroy(id)).await
    }

    async fn start(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.life.call("start", self.inner.start(id)).await
    }

    async fn reboot(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.life.call("reboot", self.inner.reboot(id)).await
    }

    fn dialer(&self) -> Arc<dyn Dialer> {
        Arc::new(NoDialer)
    }

    async fn console(&self, id: &MachineId, lines: usize) -> Result<Vec<String>, ProviderError> {
        self.life.call("console", self.inner.console(id, lines)).await
    }

    async fn release(&self) -> Result<(), ProviderError> {
        self.life.call("release", self.inner.release()).await
    }
}

#[async_trait]
impl PowerOff for Mortal<FakeProvider> {
    async fn stop(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.life.call("stop", self.inner.stop(id)).await
    }
}

#[async_trait]
impl ImageBuilder for Mortal<Arc<dyn ImageBuilder>> {
    async fn is_built(&self, request: &ImageRequest) -> Result<bool, ProviderError> {
        self.life.call("is built", self.inner.is_built(request)).await
    }

    async fn build_image(
        &self,
        request: &ImageRequest,
        progress: &(dyn Fn(BuildProgress) + Send + Sync),
    ) -> Result<Option<BuiltImage>, ProviderError> {
        self.life.call("build image", self.inner.build_image(request, progress)).await
    }

    async fn list(&self) -> Result<Vec<BuiltImage>, ProviderError> {
        self.life.call("list images", self.inner.list()).await
    }

    async fn remove(&self, id: &ImageId) -> Result<(), ProviderError> {
        self.life.call("remove image", self.inner.remove(id)).await
    }

    async fn prune(&self) -> Result<Vec<BuiltImage>, ProviderError> {
        self.life.call("prune images", self.inner.prune()).await
    }
}

/// The engine reaches agents through its links only.
struct NoDialer;

#[async_trait]
impl Dialer for NoDialer {
    async fn connect(&self, address: SocketAddr) -> std::io::Result<TcpStream> {
        Err(std::io::Error::other(format!("nobody dials {address} here")))
    }

    async fn ping(&self, address: IpAddr) -> std::io::Result<()> {
        Err(std::io::Error::other(format!("nobody pings {address} here")))
    }
}

impl<T: AgentLinks> AgentLinks for Mortal<Arc<T>> {
    fn node(&self, name: &NodeName, address: IpAddr) -> Arc<dyn AgentLink> {
        Arc::new(Mortal { inner: self.inner.node(name, address), life: self.life.clone() })
    }

    fn under(&self, generation: Generation) {
        self.inner.under(generation);
    }
}

#[async_trait]
impl AgentLink for Mortal<Arc<dyn AgentLink>> {
    async fn status(&self) -> Result<StatusReply, LinkError> {
        self.life.call("agent status", self.inner.status()).await
    }

    async fn enrol(&self, token: &Redacted<String>) -> Result<(), LinkError> {
        self.life.call("enrol", self.inner.enrol(token)).await
    }

    async fn join(&self, invitation: &Invitation) -> Result<StatusReply, LinkError> {
        self.life.call("agent status", self.inner.join(invitation)).await
    }

    async fn renew(&self) -> Result<(), LinkError> {
        self.life.call("renew certificate", self.inner.renew()).await
    }

    async fn apply(&self, request: &ApplyRequest) -> Result<LinkStream<ApplyEvent>, LinkError> {
        self.life.call("apply", self.inner.apply(request)).await
    }

    async fn checks(&self, checks: &[Check]) -> Result<LinkStream<CheckEvent>, LinkError> {
        self.life.call("checks", self.inner.checks(checks)).await
    }

    #[expect(clippy::disallowed_methods, reason = "it passes the call on")]
    async fn run(&self, command: &str, input: RunInput<'_>) -> Result<LinkStream<RunEvent>, LinkError> {
        self.life.call("run", self.inner.run(command, input)).await
    }

    async fn ping(&self) -> Result<(), LinkError> {
        self.life.call("ping", self.inner.ping()).await
    }

    async fn call(&self, route: &AgentRoute<Value, Value>, request: &Value) -> Result<Value, LinkError> {
        self.life.call(route.subject, self.inner.call(route, request)).await
    }
}
