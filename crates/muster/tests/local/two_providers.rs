//! A cluster on two providers with real nodes and agents, whose owner's process is killed again and again.
//!
//! The second provider is another local one, in the network of the first: each has the machines that it has created.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use muster_doc::{Diagnostic, Tree};
use muster_engine::compile::{Compiled, Options, Source, compile};
use muster_engine::{
    Drain, Engine, EngineConfig, Exit, Level, Limits, Outcome, Overrides, Providers, SystemClock, TransportLinks,
};
use muster_files::Disk;
use muster_pki::Authority;
use muster_plan::Policy;
use muster_provider::{
    Capabilities, Dialer, Factory, Finding, Machine, MachineBatch, MachineRequest, MachineState, OpenContext, PowerOff,
    Properties, Provider, ProviderError, Tags,
};
use muster_store::LeaseHolder;
use muster_store_sql::SqlStore;
use muster_types::{ClusterName, GroupName, MachineId, NodeName, Phase};
use tokio::sync::{Mutex, mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::support::{leftovers, open, require_root};

const FILE: &str = "\
cluster: contract
groups:
  db: { count: 1 }
  web: { recipe: hello, provider: other, count: 1..3, needs: [db] }
";
/// The tag that says which of the two has a machine.
const OWNER: &str = "test.provider";
/// How long peers may take to see that a node is well again.
const SUSPICION_MAX: Duration = Duration::from_secs(30);
/// More provider calls than any run here makes.
const CALLS_MAX: usize = 1000;

/// One process: it dies at a provider call.
#[derive(Default)]
struct Life {
    calls: AtomicUsize,
    dies_at: usize,
    is_dead: watch::Sender<bool>,
    releasing: Mutex<()>,
}

impl Life {
    /// Every other process dies after the call has taken effect.
    async fn call<T>(&self, call: impl Future<Output = T> + Send) -> T {
        let is_last = self.calls.fetch_add(1, Ordering::Relaxed) + 1 == self.dies_at;
        if is_last && self.dies_at.is_multiple_of(2) {
            call.await;
        } else if !is_last && !*self.is_dead.borrow() {
            return call.await;
        }
        self.is_dead.send_replace(true);
        pending().await
    }
}

struct Half {
    name: &'static str,
    inner: Arc<dyn Provider>,
    life: Arc<Life>,
}

type Answer<T> = Result<T, ProviderError>;

#[async_trait]
impl Provider for Half {
    fn properties(&self) -> Properties {
        self.inner.properties()
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities { faults: self.inner.capabilities().faults, power_off: Some(self), ..Capabilities::default() }
    }

    async fn list(&self, tags: &Tags) -> Answer<Vec<Machine>> {
        let mut tags = tags.clone();
        tags.insert(OWNER.to_owned(), self.name.to_owned());
        self.life.call(self.inner.list(&tags)).await
    }

    async fn preflight(&self, _wanted: &[MachineBatch]) -> Answer<Vec<Finding>> {
        Ok(Vec::new())
    }

    async fn create(&self, request: &MachineRequest) -> Answer<Machine> {
        let mut request = request.clone();
        request.tags.insert(OWNER.to_owned(), self.name.to_owned());
        self.life.call(self.inner.create(&request)).await
    }

    async fn wait_running(&self, id: &MachineId) -> Answer<Machine> {
        self.life.call(self.inner.wait_running(id)).await
    }

    async fn destroy(&self, id: &MachineId) -> Answer<()> {
        self.life.call(self.inner.destroy(id)).await
    }

    async fn start(&self, id: &MachineId) -> Answer<()> {
        self.life.call(self.inner.start(id)).await
    }

    async fn reboot(&self, id: &MachineId) -> Answer<()> {
        self.life.call(self.inner.reboot(id)).await
    }

    fn dialer(&self) -> Arc<dyn Dialer> {
        self.inner.dialer()
    }

    async fn console(&self, id: &MachineId, lines: usize) -> Answer<Vec<String>> {
        self.inner.console(id, lines).await
    }

    /// Both release the same network, which is done once at a time.
    async fn release(&self) -> Answer<()> {
        let _turn = self.life.releasing.lock().await;
        self.life.call(self.inner.release()).await
    }
}

#[async_trait]
impl PowerOff for Half {
    async fn stop(&self, id: &MachineId) -> Answer<()> {
        self.life.call(self.inner.capabilities().power_off.unwrap().stop(id)).await
    }
}

/// Only for reading the file.
struct Named(&'static str);

#[async_trait]
impl Factory for Named {
    fn name(&self) -> &'static str {
        self.0
    }

    fn check(&self, _block: Option<&Tree>) -> Vec<Diagnostic> {
        Vec::new()
    }

    async fn open(&self, _context: OpenContext) -> Answer<Arc<dyn Provider>> {
        Err(ProviderError::permanent("open", "it only has a name"))
    }
}

fn cluster() -> Compiled {
    let factories: [Arc<dyn Factory>; 2] = [Arc::new(Named("local")), Arc::new(Named("other"))];
    let options = Options {
        provider: None,
        image: None,
        name: None,
        agent: None,
        profiles: &[],
        factories: &factories,
        files: &Disk::within(None),
    };
    let source = Source { path: "cluster.yaml".to_owned(), text: FILE.into(), folder: "/nonexistent".into() };
    compile(source, &options).unwrap()
}

/// A process that was killed, so that the next one takes over its lease at once.
fn dead_holder() -> LeaseHolder {
    LeaseHolder {
        host: "here".to_owned(),
        boot_id: muster_sys::process::boot_id().unwrap(),
        pid: u32::MAX,
        start_ticks: 0,
        command: "test".to_owned(),
    }
}

async fn providers(folder: &Path, life: &Arc<Life>) -> Providers {
    let inner = open(folder.to_owned()).await.unwrap();
    let half = |name| Arc::new(Half { name, inner: Arc::clone(&inner), life: Arc::clone(life) });
    Providers::new("local", half("local")).and("other", half("other"))
}

/// An engine as a new process has it. Nobody listens to its events.
async fn engine(folder: &Path, life: &Arc<Life>) -> Engine {
    let providers = providers(folder, life).await;
    let name = ClusterName::new("contract").unwrap();
    let authority =
        Arc::new(Authority::open_or_create(&muster_store_sql::documents(&folder.join("pki")), &name).unwrap());
    let ca_pem = authority.ca_pem().to_owned();
    let links = TransportLinks::new(authority, providers.dialer(), None).unwrap();
    Engine::new(EngineConfig {
        store: Arc::new(SqlStore::open(&folder.join("muster.db")).unwrap()),
        providers,
        first_ca_pem: ca_pem.clone(),
        ca_pem,
        links: Arc::new(links),
        holder: dead_holder(),
        concurrency_max: 32,
        events: mpsc::channel(1).0,
        limits: Limits::default(),
        clock: Arc::new(SystemClock),
        policy: Policy::default(),
        drain: Drain::AsDeclared,
        redactor: muster_engine::Redactor::default(),
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Work {
    Up { web: u32 },
    Down,
}

#[expect(clippy::disallowed_methods, reason = "tests the engine, without the guards of commands")]
async fn run(engine: &Engine, work: Work) -> Outcome {
    let cluster = cluster();
    engine.lease(&cluster.spec.name.value).await.unwrap();
    let Work::Up { web } = work else {
        let plan = engine.plan_removal(&cluster.spec.name.value).await.unwrap();
        return engine.down(plan, CancellationToken::new()).await.unwrap();
    };
    let scaled = BTreeMap::from([(GroupName::new("web").unwrap(), web)]);
    let plan = engine.plan_with(&cluster, &Overrides { scaled, ..Overrides::default() }).await.unwrap();
    engine.up(&cluster, plan, CancellationToken::new()).await.unwrap()
}

/// Starts processes that are killed at their first provider call, their second one and so on, until one comes to its end.
async fn survive(folder: &Path, work: Work) {
    for dies_at in 1..CALLS_MAX {
        let life = Arc::new(Life { dies_at, ..Life::default() });
        let engine = engine(folder, &life).await;
        let mut is_dead = life.is_dead.subscribe();
        let outcome = tokio::select! {
            // Dropping the engine has the same effect as killing its process.
            _ = is_dead.wait_for(|is_dead| *is_dead) => continue,
            outcome = run(&engine, work) => outcome,
        };
        assert_eq!(outcome.exit, Exit::Done, "{work:?} after {} deaths: {outcome:?}", dies_at - 1);
        return;
    }
    panic!("{work:?} does not end");
}

/// All nodes are ready on their own provider, and there is nothing left to do.
async fn assert_whole(folder: &Path, nodes: &[&str]) {
    let life = Arc::default();
    let engine = engine(folder, &life).await;
    let status = engine.status(&cluster().spec.name.value).await.unwrap();
    let ready = status.nodes.iter().filter(|node| node.phase == Phase::Ready);
    let ready: BTreeSet<(&str, bool)> =
        ready.map(|node| (node.name.as_str(), node.id.starts_with("other://"))).collect();
    assert_eq!(ready, nodes.iter().map(|node| (*node, node.starts_with("web"))).collect(), "{status:?}");
    assert_eq!(status.nodes.len(), nodes.len());
    // On a busy machine, peers may suspect a new node for a moment.
    let begun = Instant::now();
    let mut findings = engine.drift(&cluster()).await.unwrap().findings;
    while findings.iter().any(|found| found.level == Level::Membership) && begun.elapsed() < SUSPICION_MAX {
        tokio::time::sleep(Duration::from_millis(100)).await;
        findings = engine.drift(&cluster()).await.unwrap().findings;
    }
    assert_eq!(findings, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_on_two_providers_survives_its_owner_and_its_machines() {
    require_root();
    rustls::crypto::aws_lc_rs::default_provider().install_default().ok();
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    survive(folder, Work::Up { web: 1 }).await;
    assert_whole(folder, &["db-1", "web-1"]).await;
    survive(folder, Work::Up { web: 2 }).await;
    assert_whole(folder, &["db-1", "web-1", "web-2"]).await;

    let providers = providers(folder, &Arc::default()).await;
    for machine in providers.list(&Tags::new()).await.unwrap() {
        if machine.name != NodeName::new("web-2").unwrap() {
            let (faults, id) = providers.faults_of(&machine.id).unwrap();
            faults.kill(&id).await.unwrap();
        }
    }
    let machines = providers.list(&Tags::new()).await.unwrap();
    assert_eq!(machines.iter().filter(|machine| machine.state == MachineState::Running).count(), 1);
    survive(folder, Work::Up { web: 2 }).await;
    assert_whole(folder, &["db-1", "web-1", "web-2"]).await;

    survive(folder, Work::Down).await;
    assert_eq!(leftovers(folder), [""; 0]);
}
