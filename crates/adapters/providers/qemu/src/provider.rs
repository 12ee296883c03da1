//! The provider `qemu`: finds the image and the hardware of a machine, and leaves the rest to the supervisor's client.

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use muster_images::{DEBIAN_12, Layers, LocalImageBuilder, MachineRef, StoreError, sweep_refs_if_idle};
use muster_provider::{
    Capabilities, Dialer, Disk, Disks, Finding, ImageBuilder, Machine, MachineBatch, MachineRequest, OpenContext,
    Progress, Properties, Provider, ProviderError, Resize, Size, Snapshot, SnapshotAction, Snapshots, Tags,
};
use muster_stdx::create_private_dir;
use muster_supervisor::protocol::{CreateRequest, Kind, Request};
use muster_supervisor::{Client, console, io_error};
use muster_sys::user::remove_tree;
use muster_types::{ByteSize, MachineId};

use crate::requests::{Vms, check_size};
use crate::settings;
use crate::snapshots::Index;

/// The supervisor's files are in the folder of the provider that had it first, beside this provider's.
const SUPERVISOR_FOLDER: &str = "local";
/// How much of the console's last line is shown while a machine boots.
const PROGRESS_CHARS_MAX: usize = 60;

pub(crate) struct Qemu {
    client: Client,
    vms: Vms,
    builder: Arc<LocalImageBuilder>,
}

impl Qemu {
    pub(crate) fn open(program: &Path, context: OpenContext) -> Result<Self, ProviderError> {
        let (shared, diagnostics) = settings::read_shared(context.settings.as_ref());
        if let Some(diagnostic) = diagnostics.first() {
            return Err(ProviderError::permanent("open", &diagnostic.message).hint(&diagnostic.hint));
        }
        let folder = context.data_dir;
        let context = OpenContext { data_dir: folder.with_file_name(SUPERVISOR_FOLDER), ..context };
        Ok(Self {
            client: Client::new(Kind::Vm, program, &context, &shared),
            builder: Arc::new(LocalImageBuilder::new(program, &context.images, shared.mirror).for_disks()),
            vms: Vms { settings: context.settings, folder },
        })
    }

    /// The program runs in the machines.
    fn check_programs(&self, image: &str) -> Result<(), ProviderError> {
        muster_provider::require_static(&self.client.program, &format!("the image `{image}`"))
    }
}

#[async_trait]
impl Provider for Qemu {
    fn properties(&self) -> Properties {
        // A booting machine keeps a processor busy.
        self.client.properties(std::thread::available_parallelism().map_or(2, |processors| processors.get().max(2)))
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            resize: Some(self),
            progress: Some(self),
            snapshots: Some(self),
            disks: Some(self),
            image_builder: Some(Arc::clone(&self.builder) as Arc<dyn ImageBuilder>),
            ..self.client.capabilities()
        }
    }

    async fn preflight(&self, wanted: &[MachineBatch]) -> Result<Vec<Finding>, ProviderError> {
        let cgroups = self.client.cgroups()?;
        let logout = self.client.preflight()?;
        self.check_programs(DEBIAN_12)?;
        Ok(self.vms.preflight(&self.builder.store, &cgroups, wanted).await?.into_iter().chain(logout).collect())
    }

    async fn create(&self, request: &MachineRequest) -> Result<Machine, ProviderError> {
        let (client, store) = (&self.client, &self.builder.store);
        let name = request.image.as_deref().unwrap_or(DEBIAN_12);
        self.check_programs(name)?;
        // Held until the machine's folder exists: from then on its reference to the image is valid.
        let _held = store.hold().await.map_err(StoreError::for_create)?;
        check_size(&request.size, &client.cgroups()?)?;
        let image = store.disk(name, &request.content).map_err(StoreError::for_create)?.ok_or_else(|| {
            ProviderError::permanent("create", format!("the image `{name}` has not been built"))
                .hint("build it: `muster image build -f FILE`")
        })?;
        let shown = format!("{}:{}", client.scope, request.name);
        let machine = MachineRef::new(&client.layout.name, shown, client.folder_of(request));
        store
            .refer(&Layers { lower: Vec::new(), ids: vec![image.id.clone()] }, &machine)
            .map_err(StoreError::for_create)?;
        let spec = serde_json::to_value(self.vms.spec(request, image)?);
        let spec = spec.map_err(|error| ProviderError::permanent("create", error.to_string()))?;
        create_private_dir(&self.vms.folder).map_err(io_error("create", "cannot create the provider's folder"))?;
        client.create(CreateRequest { vm: Some(Box::new(spec)), ..request.into() }).await
    }

    async fn list(&self, tags: &Tags) -> Result<Vec<Machine>, ProviderError> {
        self.client.list(tags).await
    }

    async fn wait_running(&self, id: &MachineId) -> Result<Machine, ProviderError> {
        self.client.wait_running(id).await
    }

    async fn destroy(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.client.destroy(id).await
    }

    async fn start(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.client.start(id).await
    }

    async fn reboot(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.client.reboot(id).await
    }

    fn dialer(&self) -> Arc<dyn Dialer> {
        self.client.dialer()
    }

    async fn console(&self, id: &MachineId, lines: usize) -> Result<Vec<String>, ProviderError> {
        self.client.console(id, lines)
    }

    async fn release(&self) -> Result<(), ProviderError> {
        self.client.release().await?;
        remove_tree(&self.vms.folder)
            .and_then(|()| sweep_refs_if_idle(&self.builder.store))
            .map_err(Client::release_error())
    }
}

#[async_trait]
impl Resize for Qemu {
    async fn resize(&self, id: &MachineId, size: &Size, tags: &Tags) -> Result<(), ProviderError> {
        check_size(size, &self.client.cgroups()?)?;
        self.client.resize(id, size, tags).await
    }
}

impl Progress for Qemu {
    fn booting(&self, id: &MachineId) -> Option<String> {
        let lines = console::tail(&self.client.layout.machine(id).console(), 5).unwrap_or_default();
        Some(match lines.iter().map(|line| line.trim()).rfind(|line| !line.is_empty()) {
            Some(line) => format!("its boot; console: {line:.PROGRESS_CHARS_MAX$}"),
            None => "its firmware and kernel".to_owned(),
        })
    }
}

#[async_trait]
impl Snapshots for Qemu {
    async fn list_snapshots(&self, id: &MachineId) -> Result<Vec<Snapshot>, ProviderError> {
        let index =
            Index::read(&self.client.layout.machine(id)).map_err(io_error("list snapshots", "cannot read the list"));
        Ok(index.map_err(|error| error.machine(id))?.snapshots)
    }

    async fn snapshot(&self, id: &MachineId, action: SnapshotAction, name: &str) -> Result<(), ProviderError> {
        let request = Request::Snapshot { id: id.clone(), action, name: name.to_owned() };
        self.client.request("snapshot", request, id).await.map(drop)
    }
}

#[async_trait]
impl Disks for Qemu {
    async fn list_disks(&self, id: &MachineId) -> Result<Vec<Disk>, ProviderError> {
        let index =
            Index::read(&self.client.layout.machine(id)).map_err(io_error("list disks", "cannot read the list"));
        Ok(index.map_err(|error| error.machine(id))?.disks)
    }

    async fn attach_disk(&self, id: &MachineId, name: &str, size: ByteSize) -> Result<Disk, ProviderError> {
        const OPERATION: &str = "add a disk";
        self.client
            .request(OPERATION, Request::Disk { id: id.clone(), name: name.to_owned(), size: Some(size) }, id)
            .await?;
        let disk = self.list_disks(id).await?.into_iter().find(|disk| disk.name == name);
        disk.ok_or_else(|| ProviderError::temporary(OPERATION, "the disk was removed meanwhile").machine(id))
    }

    async fn remove_disk(&self, id: &MachineId, name: &str) -> Result<(), ProviderError> {
        let request = Request::Disk { id: id.clone(), name: name.to_owned(), size: None };
        self.client.request("remove a disk", request, id).await.map(drop)
    }
}
