//! The provider `local`: finds the layers and the first process of a node, and leaves the rest to the supervisor's client.

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use muster_images::{HOST, Layers, LocalImageBuilder, MachineRef, StoreError, sweep_refs_if_idle};
use muster_provider::{
    Capabilities, Dialer, Finding, ImageBuilder, ImageLimits, Machine, MachineBatch, MachineRequest, OpenContext,
    Properties, Provider, ProviderError, Tags,
};
use muster_supervisor::Client;
use muster_supervisor::host::cgroups;
use muster_supervisor::protocol::{Init, Kind};
use muster_sys::user::is_root_of_machine;
use muster_types::MachineId;

use crate::capacity::{self, Capacity};
use crate::{host_packages, request, settings};

/// Nodes that are started at once: more would only compete for the processors.
const CONCURRENCY_MAX: usize = 16;

pub(crate) struct Local {
    client: Client,
    /// The default of the cluster's `local` block for all its nodes.
    init: Option<Init>,
    builder: Arc<LocalImageBuilder>,
}

impl Local {
    pub(crate) fn open(program: &Path, context: &OpenContext) -> Result<Self, ProviderError> {
        let (settings, diagnostics) = settings::read(context.settings.as_ref());
        if let Some(diagnostic) = diagnostics.first() {
            return Err(ProviderError::permanent("open", &diagnostic.message).hint(&diagnostic.hint));
        }
        Ok(Self {
            client: Client::new(Kind::Sandbox, program, context, &settings.shared),
            init: settings.init,
            builder: Arc::new(LocalImageBuilder::new(program, &context.images, settings.shared.mirror)),
        })
    }

    /// Only the image `host` has the libraries of this machine.
    fn check_program(&self, image: Option<&str>) -> Result<(), ProviderError> {
        let Some(image) = image.filter(|image| *image != HOST) else { return Ok(()) };
        muster_provider::require_static(&self.client.program, &format!("the image `{image}`"))
    }

    /// systemd exits at once if it may not use cgroups, so an ordinary user's nodes then run only the agent.
    fn lacks_cgroups(&self) -> bool {
        self.init.is_none()
            && !is_root_of_machine()
            && self.client.cgroups().is_ok_and(|cgroups| !cgroups.can_run_systemd())
    }

    /// The first process of machines with this image, unless their group or the image decides.
    fn default_init(&self, image: Option<&str>) -> Option<Init> {
        let is_imported = image.is_some_and(|image| self.builder.store.is_imported(image));
        self.init.or_else(|| (is_imported || self.lacks_cgroups()).then_some(Init::Agent))
    }

    fn without_systemd(&self, wanted: &[MachineBatch]) -> Option<Finding> {
        let expects = |batch: &&MachineBatch| {
            request::init(batch.image.as_deref(), batch.settings.as_ref(), None).is_ok_and(|init| init == Init::Systemd)
        };
        let image = wanted.iter().find(expects).filter(|_| self.lacks_cgroups())?.image.as_deref()?;
        let costs = format!("nodes of {image} run the agent, but neither systemd nor services");
        Some(
            Finding::gap("systemd in nodes", "no cgroup v2 is delegated to you", costs)
                .remedy(cgroups::remedy_for_users()),
        )
    }

    /// The layers for a new machine; records that the machine uses them.
    fn layers(&self, request: &MachineRequest) -> Result<Layers, ProviderError> {
        let (client, store) = (&self.client, &self.builder.store);
        let image = request.image.as_deref().unwrap_or(HOST);
        let layers = store.layers(image, &request.content).map_err(StoreError::for_create)?;
        let layers = layers.ok_or_else(|| {
            let packages = request.content.names();
            let with = if packages.is_empty() { String::new() } else { format!(" --with {}", packages.join(",")) };
            ProviderError::permanent("create", format!("the image `{image}` has not been built"))
                .hint(format!("build it: `muster image build {image}{with}`"))
        })?;
        let shown = format!("{}:{}", client.scope, request.name);
        let machine = MachineRef::new(&client.layout.name, shown, client.folder_of(request));
        store.refer(&layers, &machine).map_err(StoreError::for_create)?;
        Ok(layers)
    }
}

impl ImageLimits for Local {
    fn lacks_systemd(&self, machines: &MachineBatch) -> Option<String> {
        let (image, settings) = (machines.image.as_deref(), machines.settings.as_ref());
        request::init(image, settings, self.default_init(image)).ok().filter(|init| *init == Init::Agent)?;
        Some(if image.is_none_or(|image| image == HOST) {
            "give the group `image: debian-12`".to_owned()
        } else if self.lacks_cgroups() {
            cgroups::remedy_for_users()
        } else {
            "write `init: systemd` under `local`".to_owned()
        })
    }

    fn impossible_packages(&self, machines: &MachineBatch) -> Vec<String> {
        let has_fixed_usr = machines.image.as_deref().is_none_or(|image| image == HOST);
        if has_fixed_usr { host_packages::missing(&machines.packages) } else { Vec::new() }
    }
}

#[async_trait]
impl Provider for Local {
    fn properties(&self) -> Properties {
        Properties { shared_folders: true, ..self.client.properties(CONCURRENCY_MAX) }
    }

    fn capabilities(&self) -> Capabilities<'_> {
        let image_builder = Some(Arc::clone(&self.builder) as Arc<dyn ImageBuilder>);
        Capabilities { image_builder, image_limits: Some(self), ..self.client.capabilities() }
    }

    async fn preflight(&self, wanted: &[MachineBatch]) -> Result<Vec<Finding>, ProviderError> {
        let client = &self.client;
        let cgroups = client.cgroups()?;
        let logout = client.preflight()?;
        wanted.iter().try_for_each(|batch| self.check_program(batch.image.as_deref()))?;
        let machines = client.list(&Tags::new()).await?.len();
        let routes = client.identity().is_none_or(|supervisor| supervisor.routes);
        let room = Capacity { cgroups: &cgroups, data: &client.layout.data, subnet: &client.subnet, machines, routes };
        capacity::check(wanted, |image| self.default_init(image), &room)?;
        Ok(cgroups::unenforced(wanted, &cgroups).chain(self.without_systemd(wanted)).chain(logout).collect())
    }

    async fn create(&self, request: &MachineRequest) -> Result<Machine, ProviderError> {
        let image = request.image.as_deref();
        self.check_program(image)?;
        // Held until the machine's folder exists: from then on its reference to the image is valid.
        let _held = match image {
            None | Some(HOST) => None,
            Some(_) => Some(self.builder.store.hold().await.map_err(StoreError::for_create)?),
        };
        let request = request::complete(request, self.layers(request)?.lower, self.default_init(image))?;
        self.client.create(request).await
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
        sweep_refs_if_idle(&self.builder.store).map_err(Client::release_error())
    }
}
