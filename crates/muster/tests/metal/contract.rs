//! Runs the contract suite with the real boot service. The machines are scripted, and wake on LAN.

use std::io;
use std::net::{TcpListener, UdpSocket};
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use muster_provider::contract::{self, Fixture, Outcome, Probe};
use muster_provider::{
    AgentStream, Agents, Dialer, Documents, Factory as _, ImageContext, Machine, MachineRequest, OpenContext, Provider,
    ProviderError,
};
use muster_provider_metal::MetalFactory;
use muster_testkit::pxe::{self, Link};
use muster_types::{ClientToken, NodeName, Redacted};
use parking_lot::{Mutex, MutexGuard};

use super::scripted::{FirstStage, entry};
use super::*;

#[derive(Default)]
struct Server {
    is_on: bool,
    /// The rounds that its self-test still takes.
    self_test: u8,
    /// `None` without a system. An installation empties it.
    disk: Option<String>,
    agent: Option<TcpListener>,
    boots: u32,
}

#[derive(Clone, Default)]
struct Servers(Arc<[Mutex<Server>; 9]>);

impl Server {
    /// The network is first in its boot order.
    fn advance(&mut self, stage @ FirstStage(_, number): FirstStage<'_>) {
        self.self_test = self.self_test.saturating_sub(1);
        if !self.is_on || self.self_test > 0 || self.agent.is_some() {
            return;
        }
        if stage.ask("GET", "boot.ipxe", "").is_some_and(|script| script.contains("kernel")) {
            self.disk = stage
                .order()
                .and_then(|_| stage.report("committed"))
                .and_then(|_| stage.report("installed"))
                .map(|_| String::new());
        } else if self.disk.is_some() {
            self.agent = Some(TcpListener::bind((pxe::Machine(number).address(), 7374)).unwrap());
            self.boots += 1;
        }
    }
}

impl Servers {
    fn of(&self, node: &NodeName) -> MutexGuard<'_, Server> {
        self.0[node.index().unwrap() as usize].lock()
    }

    /// Ends with the last clone.
    fn run(self, link: &Link) {
        let _inside = link.machines.enter();
        let (socket, mut packet) = (UdpSocket::bind("0.0.0.0:9").unwrap(), [0; 102]);
        socket.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        while Arc::strong_count(&self.0) > 1 {
            if socket.recv(&mut packet).is_ok_and(|length| length == packet.len()) {
                self.0[usize::from(packet[11])].lock().is_on = true;
            }
            for (server, number) in self.0.iter().zip(0..) {
                server.lock().advance(FirstStage(link, number));
            }
        }
    }

    async fn open(self, context: OpenContext) -> Result<Arc<dyn Provider>, ProviderError> {
        let program = muster_testkit::stripped(muster_testkit::program!(), env!("CARGO_TARGET_TMPDIR"));
        let provider = MetalFactory { program }.open(context).await?;
        provider.capabilities().network_boot.unwrap().use_agents(Arc::new(self));
        Ok(provider)
    }

    async fn fixture(&self, sandbox: &Sandbox, images: &Path) -> Fixture {
        let tree = |text: &str| muster_doc::parse(&mut muster_doc::SourceMap::default(), "test", text).0;
        let (servers, folder) = (self.clone(), sandbox.work().join("provider"));
        // Without a BMC, the console is only an earlier recording.
        fs_err::create_dir_all(folder.join("consoles")).unwrap();
        fs_err::write(folder.join("consoles/52:54:00:93:01:01"), "a line\n".repeat(9)).unwrap();
        let context = OpenContext {
            scope: "contract".to_owned(),
            documents: Documents::in_memory(),
            data_dir: folder.clone(),
            runtime_dir: sandbox.runtime(),
            settings: tree("{ interface: boot0, proxy: true }"),
            credentials: [].into(),
            images: ImageContext { images_dir: images.to_owned(), cache_dir: sandbox.work() },
        };
        let request = move |name: &NodeName| MachineRequest {
            name: name.clone(),
            token: ClientToken::new(""),
            tags: [].into(),
            image: None,
            content: muster_provider::ImageContent::default(),
            shared_folders: [].into(),
            host_folders: Vec::new(),
            size: muster_provider::Size::default(),
            settings: tree(&format!("machine: {}", entry(name.index().unwrap().try_into().unwrap()))),
            user_data: Redacted::new(String::new()),
        };
        let mut fixture =
            Fixture::new(self.clone().open(context.clone()).await.unwrap(), request(&"a-1".parse().unwrap()));
        fixture.request = Arc::new(request);
        let first = self.clone();
        fixture.boot_id =
            Some(Arc::new(move |_| Box::pin(std::future::ready(Some(first.0[1].lock().boots.to_string())))));
        let fixture =
            fixture.probe(self.clone()).reopen(Arc::new(move || Box::pin(servers.clone().open(context.clone()))));
        fixture.leftovers(move || {
            let is_serving = TcpListener::bind((pxe::SERVER, 7382)).is_err();
            Vec::from_iter((folder.exists() || is_serving).then(|| "the boot service".to_owned()))
        })
    }
}

#[async_trait]
impl Agents for Servers {
    async fn first_of(&self, _: &str) -> io::Result<Option<NodeName>> {
        Ok(None)
    }

    async fn connect(&self, _: &NodeName) -> io::Result<Box<dyn AgentStream>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn run(&self, node: &NodeName, command: &str, _: &Path) -> io::Result<()> {
        let mut server = self.of(node);
        (server.agent, server.is_on, server.self_test) = (None, command.ends_with("reboot"), 10);
        Ok(())
    }
}

#[async_trait]
impl Probe for Servers {
    async fn answers(&self, dialer: &dyn Dialer, machine: &Machine) -> io::Result<()> {
        dialer.connect((machine.addresses[0], 7374).into()).await.map(drop)
    }

    fn keeps_data(&self) -> bool {
        true
    }

    async fn put(&self, _: &dyn Dialer, machine: &Machine, text: &str) -> io::Result<()> {
        self.of(&machine.name).disk = Some(text.to_owned());
        Ok(())
    }

    async fn get(&self, _: &dyn Dialer, machine: &Machine) -> io::Result<String> {
        Ok(self.of(&machine.name).disk.clone().unwrap_or_default())
    }
}

#[tokio::test]
#[ignore = "soak metal"]
async fn the_provider_keeps_the_contract() {
    let (sandbox, link) = super::edits::with_image();
    let images = muster_testkit::guide::shell(&sandbox, "printf %s \"$MUSTER_IMAGES\"").wait().stdout;
    // The machines share one card, which must not count as another user of their addresses.
    pxe::ip(
        &link.server,
        "address flush dev boot0\naddress add 10.93.0.1/24 broadcast 10.93.255.255 dev boot0\nroute add 10.93.1.0/24 dev boot0",
    );
    let (link, servers) = (Arc::new(link), Servers::default());
    let (of_thread, its_link) = (servers.clone(), Arc::clone(&link));
    let _inside = link.server.enter();
    std::thread::spawn(move || of_thread.run(&its_link));

    let mut results = contract::run(|| servers.fixture(&sandbox, Path::new(&images))).await;
    results.retain(|result| result.outcome != Outcome::Passed);
    // It has no shared folders, and injects no faults.
    let are_skipped = results.iter().all(|result| matches!(result.outcome, Outcome::Skipped(_)));
    assert!(are_skipped && results.len() == 4, "{results:#?}");
}
