//! Containers of real engines, with the real program in them, and clients of their agents.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_containers::{Call, Engine, Settings};
use muster_provider::contract::{Fixture, Probe};
use muster_provider::{
    Credentials, Dialer, Factory, ImageContext, Machine, MachineRequest, OpenContext, Provider, ProviderError, Size,
    Tags,
};
use muster_provider_docker::DockerFactory;
use muster_testkit::{Sandbox, Server, program};
use muster_transport::{AgentClient, TransportError};
use muster_types::{ClientToken, NodeName};
use serde_json::Value;
use tempfile::TempDir;

pub(crate) use crate::contract_agent::authority;
use crate::contract_agent::{self, enrol, user_data};

pub(crate) const TOOLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/tools");
/// A test engine's only image: a shell and the usual small programs.
pub(crate) const IMAGE: &str = "ubuntu";

#[derive(Debug, Clone, Copy)]
pub(crate) enum Kind {
    Docker,
    Podman,
}

/// An engine with what its containers run.
pub(crate) struct Bench {
    pub(crate) server: Server,
    /// Without what debuggers need, which is most of it.
    pub(crate) program: PathBuf,
}

/// Starts an engine for one test.
pub(crate) fn bench(kind: Kind) -> Bench {
    let server = match kind {
        Kind::Docker => Server::docker(),
        Kind::Podman => Server::podman(),
    };
    Bench::new(server)
}

impl Bench {
    pub(crate) fn new(server: Server) -> Self {
        Self { server, program: muster_testkit::stripped(program!(), env!("CARGO_TARGET_TMPDIR")) }
    }

    /// A sandbox whose environment names this engine.
    pub(crate) fn sandbox(&self) -> Sandbox {
        Sandbox::new(&self.program).with_variable("DOCKER_HOST", self.server.address())
    }

    fn variables(&self) -> BTreeMap<String, String> {
        BTreeMap::from([("DOCKER_HOST".to_owned(), self.server.address())])
    }

    pub(crate) async fn open(&self, folder: &Path) -> Result<Arc<dyn Provider>, ProviderError> {
        let images = ImageContext { images_dir: folder.join("images"), cache_dir: folder.join("cache") };
        let context = OpenContext {
            scope: "contract".to_owned(),
            documents: muster_store_sql::documents(&folder.join("state")),
            data_dir: folder.join("data"),
            runtime_dir: folder.join("run"),
            credentials: Credentials::new(),
            settings: None,
            images,
        };
        DockerFactory { program: self.program.clone(), variables: self.variables() }.open(context).await
    }

    pub(crate) async fn engine(&self) -> Engine {
        Engine::locate(Settings::new(self.variables())).await.unwrap()
    }

    /// Containers, networks and volumes whose names hold this text.
    pub(crate) fn left(&self, part: &str) -> Vec<String> {
        block_on(self.names(part))
    }

    async fn names(&self, part: &str) -> Vec<String> {
        let engine = self.engine().await;
        let ask = async |path: &str| engine.ask::<Value>(Call::get("look for leftovers", path)).await.unwrap();
        let containers = ask("/containers/json?all=true").await;
        let containers = containers.as_array().unwrap().iter().map(|found| found["Names"][0].clone());
        let networks = ask("/networks").await;
        let networks = networks.as_array().unwrap().iter().map(|found| found["Name"].clone());
        let volumes = ask("/volumes").await;
        let volumes = volumes["Volumes"].as_array().cloned().unwrap_or_default();
        let volumes = volumes.iter().map(|found| found["Name"].clone());
        let names = containers.chain(networks).chain(volumes).map(|name| name.as_str().unwrap_or_default().to_owned());
        names.filter(|name| name.contains(part)).collect()
    }
}

/// Has its own thread, because the caller may be inside a runtime.
pub(crate) fn block_on<T: Send>(work: impl Future<Output = T> + Send) -> T {
    let run = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work);
    std::thread::scope(|threads| threads.spawn(run).join().unwrap())
}

/// A tar archive of executable files.
pub(crate) fn archive(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o755);
        archive.append_data(&mut header, name, *content).unwrap();
    }
    archive.into_inner().unwrap()
}

pub(crate) fn request(name: &NodeName, ca: &str) -> MachineRequest {
    MachineRequest {
        name: name.clone(),
        token: ClientToken::new(format!("token-{name}")),
        tags: Tags::new(),
        image: Some(IMAGE.to_owned()),
        content: muster_provider::ImageContent::default(),
        host_folders: Vec::new(),
        shared_folders: BTreeSet::new(),
        size: Size::default(),
        settings: None,
        user_data: user_data(name, ca),
    }
}

pub(crate) async fn fixture_of(bench: Arc<Bench>) -> Fixture {
    rustls::crypto::aws_lc_rs::default_provider().install_default().ok();
    let folder = Arc::new(tempfile::tempdir().unwrap());
    let ca = authority(folder.path()).ca_pem().to_owned();
    let provider = bench.open(folder.path()).await.unwrap();
    let template = request(&NodeName::new("template").unwrap(), &ca);
    let probe = AgentProbe { folder: Arc::clone(&folder), dialer: provider.dialer() };
    let (again, engine) = (Arc::clone(&folder), Arc::clone(&bench));
    let (left, asked) = (Arc::clone(&folder), Arc::clone(&bench));
    let mut fixture = Fixture::new(provider, template);
    fixture.request = Arc::new(move |name| request(name, &ca));
    // Two processors that other tests use too.
    (fixture.patience, fixture.limit) = (Duration::from_mins(1), Duration::from_mins(5));
    fixture
        .probe(probe)
        .reopen(Arc::new(move || {
            let (engine, again) = (Arc::clone(&engine), Arc::clone(&again));
            Box::pin(async move { engine.open(again.path()).await })
        }))
        .leftovers(move || leftovers(&asked, left.path()))
        .keep((folder, bench))
}

/// The scope's documents, and what the engine has of it.
fn leftovers(bench: &Bench, folder: &Path) -> Vec<String> {
    let data = folder.join("data");
    let scope = muster_provider_docker::scope_id("contract", &data);
    let mut left = muster_store_sql::documents(&folder.join("state")).names().unwrap();
    left.extend(bench.left(&scope));
    left
}

/// Speaks with the agent of a machine, and writes to its disk by `exec`.
pub(crate) struct AgentProbe {
    pub(crate) folder: Arc<TempDir>,
    pub(crate) dialer: Arc<dyn Dialer>,
}

impl AgentProbe {
    pub(crate) fn client(&self, machine: &Machine) -> AgentClient {
        contract_agent::client(&authority(self.folder.path()), Arc::clone(&self.dialer), machine)
    }

    pub(crate) async fn sh(&self, machine: &Machine, script: &str) -> io::Result<String> {
        let client = self.client(machine);
        enrol(&client, &authority(self.folder.path()), &machine.name).await?;
        contract_agent::sh(&client, script).await
    }
}

#[async_trait]
impl Probe for AgentProbe {
    async fn answers(&self, dialer: &dyn Dialer, machine: &Machine) -> io::Result<()> {
        match self.client(machine).status().await {
            Ok(_) | Err(TransportError::NotEnrolled { .. }) => dialer.ping(machine.addresses[0]).await,
            Err(error) => Err(io::Error::other(error)),
        }
    }

    fn keeps_data(&self) -> bool {
        true
    }

    fn kept_in(&self) -> Option<&Path> {
        Some(Path::new("/srv"))
    }

    async fn put(&self, _: &dyn Dialer, machine: &Machine, text: &str) -> io::Result<()> {
        self.sh(machine, &format!("mkdir -p /srv && echo {text} > /srv/kept")).await.map(drop)
    }

    async fn get(&self, _: &dyn Dialer, machine: &Machine) -> io::Result<String> {
        Ok(self.sh(machine, "cat /srv/kept").await?.trim().to_owned())
    }
}
