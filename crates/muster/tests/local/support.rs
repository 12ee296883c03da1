//! Machines of the local provider, with the real program as shepherd and node, and access to their agents.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use muster_provider::contract::{Fixture, Probe};
use muster_provider::{
    Dialer, Factory, ImageContext, ImageRequest, Machine, MachineRequest, MachineState, OpenContext, Provider,
    ProviderError, Size, Tags,
};
use muster_provider_local::LocalFactory;
use muster_transport::{AgentClient, TransportError};
use muster_types::{ClientToken, NodeName};
use tempfile::TempDir;

pub(crate) use crate::contract_agent::authority;
use crate::contract_agent::{self, enrol, user_data};

/// Nodes need root.
pub(crate) fn require_root() {
    if !nix::unistd::geteuid().is_root() {
        muster_testkit::skipped("sandbox nodes need root");
    }
}

/// The kind of nodes for a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The machine's own programs, with Muster's own init.
    Plain,
    /// Debian with systemd.
    Systemd,
}

pub(crate) fn context(folder: &Path) -> OpenContext {
    OpenContext {
        scope: "contract".to_owned(),
        documents: muster_provider::Documents::in_memory(),
        data_dir: folder.join("data"),
        runtime_dir: folder.join("run"),
        credentials: muster_provider::Credentials::new(),
        settings: None,
        images: images(),
    }
}

/// Built once for all tests, and kept for the next run.
fn images() -> ImageContext {
    let folder = muster_testkit::images();
    ImageContext { images_dir: folder.join("images"), cache_dir: folder.join("cache") }
}

pub(crate) async fn open(folder: PathBuf) -> Result<Arc<dyn Provider>, ProviderError> {
    open_with(PathBuf::from(muster_testkit::program!()), context(&folder)).await
}

/// `program` is the program that starts the supervisor.
pub(crate) async fn open_with(program: PathBuf, context: OpenContext) -> Result<Arc<dyn Provider>, ProviderError> {
    LocalFactory { program, images: context.images.images_dir.clone() }.open(context).await
}

/// Builds the image for such nodes, unless it exists.
async fn build_image(provider: &dyn Provider, kind: Kind) {
    if let Some(image) = kind.image() {
        let request = ImageRequest { image: Some(image), ..ImageRequest::default() };
        provider.capabilities().image_builder.unwrap().build_image(&request, &|_| ()).await.unwrap();
    }
}

impl Kind {
    fn image(self) -> Option<String> {
        (self == Self::Systemd).then(|| "debian-12".to_owned())
    }
}

pub(crate) fn request(kind: Kind, name: &NodeName, ca: &str) -> MachineRequest {
    MachineRequest {
        name: name.clone(),
        token: ClientToken::new(format!("token-{name}")),
        tags: Tags::new(),
        image: kind.image(),
        content: muster_provider::ImageContent::default(),
        host_folders: Vec::new(),
        shared_folders: std::collections::BTreeSet::new(),
        size: Size::default(),
        settings: None,
        user_data: user_data(name, ca),
    }
}

pub(crate) async fn fixture_of(kind: Kind) -> Fixture {
    rustls::crypto::aws_lc_rs::default_provider().install_default().ok();
    require_root();
    let folder = Arc::new(tempfile::tempdir().unwrap());
    let ca = authority(folder.path()).ca_pem().to_owned();
    let provider = open(folder.path().to_owned()).await.unwrap();
    build_image(provider.as_ref(), kind).await;
    let template = request(kind, &NodeName::new("template").unwrap(), &ca);
    let (again, left, probed) = (folder.path().to_owned(), folder.path().to_owned(), Arc::clone(&folder));
    let mut fixture = Fixture::new(provider, template);
    fixture.request = Arc::new(move |name| request(kind, name, &ca));
    fixture
        .probe(AgentProbe { folder: probed })
        .reopen(Arc::new(move || Box::pin(open(again.clone()))))
        .leftovers(move || leftovers(&left))
        .keep(folder)
}

/// Lists folders of the provider, and its processes, which are found by their arguments and cgroups.
pub(crate) fn leftovers(folder: &Path) -> Vec<String> {
    let mut left = Vec::new();
    left.extend(Some(folder.join("data").display().to_string()).filter(|_| folder.join("data").exists()));
    for entry in fs_err::read_dir(folder.join("run")).into_iter().flatten().flatten() {
        left.push(entry.path().display().to_string());
    }
    let scope = muster_supervisor::layout::scope_name("contract", &folder.join("data"));
    for entry in fs_err::read_dir("/proc").unwrap().flatten() {
        // Processes may start and end while this list is read.
        let Ok(command) = fs_err::read_to_string(entry.path().join("cmdline")) else { continue };
        let cgroups = fs_err::read_to_string(entry.path().join("cgroup")).unwrap_or_default();
        // A process that has ended has no arguments, but stays in its cgroup until it is reaped.
        if command.is_empty() {
            continue;
        }
        if command.contains(&folder.display().to_string()) || cgroups.contains(&scope) {
            left.push(command.replace('\0', " "));
        }
    }
    left
}

/// Connects to the agent of a machine, and writes to its disk with `exec`.
pub(crate) struct AgentProbe {
    pub(crate) folder: Arc<TempDir>,
}

impl AgentProbe {
    /// The suite only lends its dialler, but the client needs an owned one, which another provider for the same folder has.
    pub(crate) fn client(&self, _: &dyn Dialer, machine: &Machine) -> AgentClient {
        let provider = futures_util::FutureExt::now_or_never(open(self.folder.path().to_owned())).unwrap().unwrap();
        contract_agent::client(&authority(self.folder.path()), provider.dialer(), machine)
    }

    pub(crate) async fn joined(&self, dialer: &dyn Dialer, machine: &Machine) -> io::Result<AgentClient> {
        let client = self.client(dialer, machine);
        enrol(&client, &authority(self.folder.path()), &machine.name).await?;
        Ok(client)
    }

    pub(crate) async fn sh(&self, dialer: &dyn Dialer, machine: &Machine, script: &str) -> io::Result<String> {
        contract_agent::sh(&self.joined(dialer, machine).await?, script).await
    }
}

#[async_trait]
impl Probe for AgentProbe {
    async fn answers(&self, dialer: &dyn Dialer, machine: &Machine) -> io::Result<()> {
        match self.client(dialer, machine).status().await {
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

    async fn put(&self, dialer: &dyn Dialer, machine: &Machine, text: &str) -> io::Result<()> {
        self.sh(dialer, machine, &format!("echo {text} > /srv/kept")).await.map(drop)
    }

    async fn get(&self, dialer: &dyn Dialer, machine: &Machine) -> io::Result<String> {
        Ok(self.sh(dialer, machine, "cat /srv/kept").await?.trim().to_owned())
    }
}

/// A running machine with its provider, and a shell on it.
pub(crate) struct OneNode {
    pub(crate) provider: Arc<dyn Provider>,
    pub(crate) machine: Machine,
    pub(crate) probe: AgentProbe,
}

impl OneNode {
    pub(crate) async fn start(kind: Kind, size: Size) -> Self {
        let folder = Arc::new(tempfile::tempdir().unwrap());
        let provider = open(folder.path().to_owned()).await.unwrap();
        Self::start_on(kind, provider, folder, |request| request.size = size).await
    }

    /// Starts a node with an open provider for this folder; `change` modifies the default request.
    pub(crate) async fn start_on(
        kind: Kind,
        provider: Arc<dyn Provider>,
        folder: Arc<TempDir>,
        change: impl FnOnce(&mut MachineRequest),
    ) -> Self {
        rustls::crypto::aws_lc_rs::default_provider().install_default().ok();
        build_image(provider.as_ref(), kind).await;
        let ca = authority(folder.path()).ca_pem().to_owned();
        let mut asked = request(kind, &NodeName::new("node-1").unwrap(), &ca);
        change(&mut asked);
        let machine = provider.create(&asked).await.unwrap();
        let machine = provider.wait_running(&machine.id).await.unwrap();
        let node = Self { provider, machine, probe: AgentProbe { folder } };
        assert_eq!(node.machine.state, MachineState::Running, "{:?}", node.machine.detail);
        node
    }

    pub(crate) async fn sh(&self, script: &str) -> String {
        self.probe.sh(self.provider.dialer().as_ref(), &self.machine, script).await.unwrap()
    }

    pub(crate) async fn end(self) {
        self.provider.destroy(&self.machine.id).await.unwrap();
        self.provider.release().await.unwrap();
        assert_eq!(leftovers(self.probe.folder.path()), Vec::<String>::new());
    }
}

impl Drop for OneNode {
    /// Cleans up after failed tests, too.
    fn drop(&mut self) {
        if leftovers(self.probe.folder.path()).is_empty() {
            return;
        }
        let provider = Arc::clone(&self.provider);
        let clean = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                for machine in provider.list(&Tags::new()).await.unwrap() {
                    provider.destroy(&machine.id).await.unwrap();
                }
                provider.release().await.unwrap();
            });
        };
        // Uses a separate thread, because this one may be inside a runtime. Its panic must not hide that of the test.
        drop(std::thread::spawn(clean).join());
    }
}

pub(crate) async fn wait_for_another_boot(node: &OneNode, before: &str) -> String {
    let mut pauses = muster_stdx::Backoff::from_millis(10, 1000);
    for _ in 0..40 {
        let client = node.probe.client(node.provider.dialer().as_ref(), &node.machine);
        if let Ok(status) = client.status().await
            && status.boot_id != before
        {
            return status.boot_id;
        }
        pauses.wait().await;
    }
    panic!("the node did not come back: {:?}", node.provider.list(&Tags::new()).await);
}
