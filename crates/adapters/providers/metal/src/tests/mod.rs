//! Tests the orders and the plans with a real boot service, and a scripted first stage in another network.

mod health;
mod orders;
mod plans;
mod power;
mod released;

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use muster_netboot::{Report, Stage, routes};
use muster_provider::{
    BootChange, BootChangeKind, Documents, ImageContent, ImageContext, ImageId, NetworkBoot as _, OpenContext,
    ProviderError, Tags, WantedMachine,
};
use muster_stdx::OnError;
use muster_testkit::pxe::{Link, Machine};
use muster_testkit::{Inside, Rack};
use muster_types::{ClientToken, Mac, MachineId, NodeName, Redacted, Timestamp};
use tempfile::TempDir;

use crate::boot::{attempt, own_service};
use crate::encryption::BootKey;
use crate::file::definition::Definition;
use crate::file::settings::{self, tree};
use crate::hardware::{DiskFacts, Hardware};
use crate::messages::{Facts, ORDER, Order, ServedFile};
use crate::metal::Metal;
use crate::record::{Attempt, Image, Progress, Record, VERSION};

const MACHINE: Machine = Machine(1);
/// With proxyDHCP, the service starts without a search for other servers.
const CLUSTER: &str = "{ interface: boot0, proxy: true }";

struct Bench {
    metal: Metal,
    link: Arc<Link>,
    _inside: Inside,
    _folder: TempDir,
}

fn mac() -> Mac {
    Mac::new(MACHINE.mac()).unwrap()
}

fn node() -> NodeName {
    NodeName::new("db-1").unwrap()
}

fn host(keys: &str) -> muster_doc::Tree {
    tree(&format!("{{ machine: {{ mac: '{}', address: {}, {keys} }} }}", mac(), MACHINE.address()))
}

fn disk(serial: &str, content: &str, mark: &str) -> DiskFacts {
    let (serial, content, mark) = (serial.to_owned(), content.to_owned(), mark.to_owned());
    DiskFacts { serial, content, mark, bytes: 10 << 30, ..DiskFacts::default() }
}

impl Bench {
    /// The thread is in the network of the boot service until this is dropped.
    async fn new() -> Self {
        Self::with(None).await
    }

    async fn with(rack: Option<&Rack>) -> Self {
        let (link, folder) = (Arc::new(Link::new(1)), tempfile::tempdir().unwrap());
        link.plug_in();
        let inside = rack.map_or_else(|| link.server.enter(), |rack| rack.network().enter());
        let context = OpenContext {
            scope: "rack".to_owned(),
            documents: Documents::in_memory(),
            data_dir: folder.path().join("data"),
            runtime_dir: folder.path().to_owned(),
            settings: Some(tree(CLUSTER)),
            credentials: [("bmc_password".to_owned(), Redacted::new("rack-test".to_owned()))].into(),
            images: ImageContext { images_dir: folder.path().join("images"), cache_dir: folder.path().join("cache") },
        };
        // Any small file will do as the program that machines download.
        fs_err::write(folder.path().join("program"), "program").unwrap();
        let metal = Metal::new(&folder.path().join("program"), settings::read(Some(&tree(CLUSTER))).0, context);
        let (files, socket) = (metal.own_service.folder.clone(), metal.own_service.socket.clone());
        metal.supervisor.spawn(
            "boot service",
            OnError::Log,
            Box::pin(async move { own_service::serve(&files, &socket).await }),
        );
        while metal.own_service.connect().await.is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Self { metal, link, _inside: inside, _folder: folder }
    }

    /// Records the machine for a new node, as `create` does.
    fn claim(&self, token: &str, keys: &str) -> MachineId {
        let definition = Definition::new(self.metal.block.as_ref(), Some(&host(keys))).unwrap();
        let file = |kind: &str| ServedFile::new(kind, "0".repeat(64), 1);
        let record = Record {
            version: VERSION,
            mac: mac(),
            first_mac: None,
            network: None,
            is_network_known: true,
            found_files: [].into(),
            name: node(),
            token: ClientToken::new(token),
            tags: Tags::new(),
            created_at: Timestamp::now(),
            address: definition.address.unwrap_or(Ipv4Addr::UNSPECIFIED),
            mode: definition.mode,
            boot: definition.boot,
            user_data: Redacted::new("user data".to_owned()),
            program: file("muster"),
            image: Image {
                id: ImageId("1".to_owned()),
                kernel: file("kernel"),
                initrd: file("initrd"),
                root: file("root"),
            },
            previous_image: None,
            rejected_image: None,
            booted_root: String::new(),
            installer: None,
            hardware: None,
            disk: None,
            progress: Progress::Claimed,
            attempt: Attempt::new(),
            is_stopped: false,
        };
        self.metal.records.put(&record).unwrap();
        record.id()
    }

    async fn plan(&self, keys: &str, (is_new, may_destroy): (bool, bool)) -> Result<Vec<BootChange>, ProviderError> {
        let (settings, content) = (Some(host(keys)), ImageContent::default());
        let wanted = WantedMachine {
            name: node(),
            group: "db".to_owned(),
            made_from: None,
            is_new,
            is_selected: true,
            may_destroy,
            image: None,
            content,
            settings,
        };
        Ok(self.metal.plan(&[wanted]).await?.changes)
    }

    async fn permit(&self, kind: BootChangeKind) {
        let change = BootChange { kind, node: Some(node()), name: String::new(), reason: String::new() };
        self.metal.approve(&[], &[change]).await.unwrap();
    }

    async fn request(&self, method: &'static str, path: String, content: Vec<u8>) -> Option<String> {
        let link = Arc::clone(&self.link);
        let call = move || {
            let (_inside, mut body) = (link.machines.enter(), Vec::new());
            let status = MACHINE.http(method, &format!("http://10.93.0.1:7382{path}"), &content, &mut body);
            (status.ok() == Some(200)).then(|| String::from_utf8(body).unwrap())
        };
        tokio::task::spawn_blocking(call).await.unwrap()
    }

    async fn report(&self, key: &BootKey, stage: Stage, disks: &[DiskFacts]) -> bool {
        let hardware = Hardware { disks: disks.to_vec(), ..Hardware::default() };
        let facts = Some(serde_json::json!(Facts { key: key.public.clone(), hardware, root: String::new() }));
        let report = Report { boot_id: key.public.clone(), stage, detail: String::new(), facts };
        self.request("POST", routes::report(mac()), serde_json::to_vec(&report).unwrap()).await.is_some()
    }

    /// Waits for the machine as `up` does, while boots with these keys wait for an order. Ends like a killed `up` when one has it.
    async fn boot(&self, id: &MachineId, keys: &[&BootKey], disks: &[DiskFacts]) -> Result<Order, ProviderError> {
        let machine = async {
            loop {
                for key in keys {
                    self.report(key, Stage::WaitingForOrder, disks).await;
                }
                let text = self.request("GET", routes::document(mac(), ORDER), Vec::new()).await.unwrap_or_default();
                assert!(!text.contains("user data"));
                if let Some(order) = keys.iter().find_map(|key| key.decrypt(&text)).filter(|_| keys.len() == 1) {
                    return serde_json::from_slice(&order).unwrap();
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            // Each is as good as killed when the other ends.
            result = Box::pin(attempt::finish(&self.metal, id)) => Err(result.unwrap_err()),
            order = machine => Ok(order),
        }
    }
}
