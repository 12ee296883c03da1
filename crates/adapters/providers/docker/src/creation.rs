//! Creates a machine: prepares its image, the network and the program, then creates and starts the container.

use std::collections::HashMap;
use std::sync::Arc;

use muster_containers::{Call, ContainerError, Engine};
use muster_provider::{Machine, MachineRequest, ProviderError};
use muster_stdx::percent_encode;
use muster_types::MachineId;
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::OnceCell;

use crate::debian;
use crate::errors::{failed, failed_for};
use crate::machine::{Listed, find};
use crate::network::{self, Network};
use crate::program::{Created, Helper, helper};
use crate::provider::Docker;
use crate::request::{self, Order};
use crate::scope::short_hash;
use crate::settings::{self, Init, Settings};
use crate::volumes;

/// The number of addresses to try if other processes assign the same ones.
const TRIES_MAX: usize = 5;
/// The paths of systemd with and without a merged `/usr`.
const SYSTEMD: [&str; 2] = ["/usr/lib/systemd/systemd", "/lib/systemd/systemd"];

/// The init system of each image; read once per image.
#[derive(Default)]
pub(crate) struct Images(Mutex<HashMap<String, Arc<OnceCell<Init>>>>);

impl Images {
    fn of(&self, name: &str) -> Arc<OnceCell<Init>> {
        let mut known = self.0.lock();
        Arc::clone(known.entry(name.to_owned()).or_default())
    }
}

impl Docker {
    pub(crate) async fn make(&self, request: &MachineRequest) -> Result<Machine, ProviderError> {
        request::check(request)?;
        let settings = settings::read(request.settings.as_ref()).0;
        let engine = self.connection.engine("create").await?;
        self.connection.check_group(&settings, engine)?;
        let id = self.scope().machine(&request.name, &request.token);
        if let Some(found) = find(engine, &id).await.map_err(failed("create"))? {
            return self.go_on(engine, &id, found).await;
        }
        let network = self.prepare(engine, request).await?;
        let image = self.image(engine, request, &settings).await?;
        let init = self.init(engine, image, &settings).await?;
        let mut refusal = ProviderError::permanent("create", "the cluster's network has no free address");
        for _ in 0..TRIES_MAX {
            let taken = self.addresses.take(engine, self.scope(), network.subnet).await;
            let Some(address) = taken.map_err(failed("create"))? else { break };
            let order = Order { id: &id, request, settings: &settings, image, init, address };
            let error = match self.make_with(engine, &order).await {
                Ok(()) => return self.look(engine, &id, "create").await,
                Err(error) => error,
            };
            if error.is_taken() && is_about_name(&error) {
                self.addresses.give_back(address).await;
                let found = find(engine, &id).await.map_err(failed("create"))?;
                return self.go_on(engine, &id, found.ok_or_else(|| failed("create")(error))?).await;
            }
            // The container has never run.
            engine.remove(id.as_str()).await.map_err(failed_for("create", &id))?;
            if !is_about_address(&error) {
                self.addresses.give_back(address).await;
                return Err(failed("create")(error));
            }
            refusal = failed("create")(error);
        }
        Err(refusal)
    }

    /// Creates the network and volumes that machines share. Stores the engine's address first, so that they can be removed later.
    async fn prepare(&self, engine: &Engine, request: &MachineRequest) -> Result<Network, ProviderError> {
        let mut known = self.network.lock().await;
        let scope = self.scope();
        if known.is_none() {
            scope.remember(engine.host()).map_err(|error| {
                ProviderError::permanent("create", "cannot write to the cluster's folder").source(error)
            })?;
            let network =
                network::ensure(engine, scope, self.settings.subnet).await.map_err(failed("make a network"))?;
            volumes::ensure(engine, scope, &scope.shared_name()).await.map_err(failed("make a volume"))?;
            *known = Some(network);
        }
        for folder in &request.shared_folders {
            let name = volumes::shared_name(scope, folder);
            volumes::ensure(engine, scope, &name).await.map_err(failed("make a volume"))?;
        }
        known.clone().ok_or_else(|| ProviderError::temporary("create", "the network has just been removed"))
    }

    /// The image of the container; builds it if the request needs systemd in Debian's own.
    async fn image<'a>(
        &self,
        engine: &Engine,
        request: &'a MachineRequest,
        settings: &'a Settings,
    ) -> Result<&'a str, ProviderError> {
        let image = request::image(request, settings);
        let needs_systemd =
            request.image.as_deref() == Some(debian::NAME) && settings.init.or(self.settings.init) != Some(Init::Agent);
        if !needs_systemd || self.init_of(engine, image, settings).await? == Init::Systemd {
            return Ok(image);
        }
        let built = self.images.of(debian::WITH_SYSTEMD);
        built.get_or_try_init(|| async { debian::ensure(engine).await.map(|()| Init::Systemd) }).await?;
        Ok(debian::WITH_SYSTEMD)
    }

    /// The init system in an image. Pulls the image.
    async fn init_of(&self, engine: &Engine, image: &str, settings: &Settings) -> Result<Init, ProviderError> {
        let cell = self.images.of(image);
        let own = cell.get_or_try_init(|| async {
            let foreign = settings.image.as_ref().and_then(|image| image.source.as_ref());
            match foreign {
                Some(source) => engine.import(image, source).await?,
                None => engine.have(image).await?,
            }
            self.look_into(engine, image).await
        });
        own.await.copied().map_err(failed("get the image"))
    }

    /// Chooses the first process: from the settings of the group or the cluster, or by the content of the image.
    async fn init(&self, engine: &Engine, image: &str, settings: &Settings) -> Result<Init, ProviderError> {
        let own = self.init_of(engine, image, settings).await?;
        let wanted = settings.init.or(self.settings.init).unwrap_or(own);
        if wanted == Init::Systemd && own == Init::Agent {
            return Err(ProviderError::permanent("create", format!("the image {image} has no systemd"))
                .hint("remove `init: systemd`, or choose an image with systemd"));
        }
        Ok(wanted)
    }

    async fn look_into(&self, engine: &Engine, image: &str) -> Result<Init, ContainerError> {
        let purpose = format!("image-{}", short_hash(&[image]));
        let helper = helper(engine, self.scope(), &Helper { image, purpose: &purpose, mounts: json!([]) }).await?;
        let mut init = Init::Agent;
        for path in SYSTEMD {
            if engine.has_file(&helper, path).await? {
                init = Init::Systemd;
                break;
            }
        }
        engine.remove(&helper).await?;
        Ok(init)
    }

    /// The program is copied while the first containers are made.
    async fn make_with(&self, engine: &Engine, order: &Order<'_>) -> Result<(), ContainerError> {
        let path = format!("/containers/create?name={}", percent_encode(order.id.as_str()));
        let call = Call::post("create a container", path).json(&request::document(self.scope(), order));
        let create = engine.ask::<Created>(call);
        let (created, copied) = tokio::join!(create, self.program.ensure(engine, self.scope(), order.image));
        created?;
        copied?;
        start_new(engine, order.id).await
    }

    /// Continues with an existing container. The process that created it may have exited before starting it.
    pub(crate) async fn go_on(&self, engine: &Engine, id: &MachineId, found: Listed) -> Result<Machine, ProviderError> {
        if found.is_new() {
            let copied = self.program.ensure(engine, self.scope(), &found.image).await;
            copied.map_err(failed("copy the program"))?;
            start_new(engine, id).await.map_err(failed_for("create", id))?;
        }
        self.look(engine, id, "create").await
    }

    pub(crate) async fn look(
        &self,
        engine: &Engine,
        id: &MachineId,
        operation: &'static str,
    ) -> Result<Machine, ProviderError> {
        let found = find(engine, id).await.map_err(failed_for(operation, id))?;
        let machine = found.as_ref().and_then(Listed::machine);
        machine.ok_or_else(|| ProviderError::permanent(operation, "there is no such machine").machine(id))
    }
}

/// Starts a new container. Another process may be starting it for the same token, which Podman reports as a conflict.
async fn start_new(engine: &Engine, id: &MachineId) -> Result<(), ContainerError> {
    match engine.start(id.as_str()).await {
        Err(error) if error.is_conflict() => Ok(()),
        started => started,
    }
}

fn is_about_name(error: &ContainerError) -> bool {
    error.to_string().contains("name")
}

fn is_about_address(error: &ContainerError) -> bool {
    let said = error.to_string();
    said.contains("Address already in use") || said.contains("is already allocated to container")
}
