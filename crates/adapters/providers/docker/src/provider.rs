//! Implements the interface of providers with requests to a container engine.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_containers::{Call, Engine, Frames};
use muster_provider::{
    AddressReservation, Capabilities, Changes, Dialer, Faults, Finding, ImageLimits, Machine, MachineBatch,
    MachineRequest, MachineState, PowerOff, PrivateNetwork, Properties, Provider, ProviderError, Tags,
};
use muster_stdx::{Backoff, percent_encode};
use muster_types::{ClientToken, MachineId};
use serde_json::json;
use tokio::sync::Mutex;

use crate::addresses::Addresses;
use crate::connection::Connection;
use crate::creation::Progress;
use crate::dialer::NetworkDialer;
use crate::errors::{failed, failed_for};
use crate::images::Images;
use crate::machine::{INIT, Listed, MACHINE, NAME, SCOPE, find, list};
use crate::network::{self, Network, Subnet};
use crate::program::Program;
use crate::request;
use crate::scope::Scope;
use crate::settings::{self, Init, Settings};
use crate::{events, preflight, volumes};

/// More parallel requests do not make an engine faster.
const CONCURRENCY_MAX: usize = 16;
/// How long a busy engine may take to carry out a request whose connection was lost.
const VISIBLE_WITHIN: Duration = Duration::from_secs(2);
/// The time between the stop signal and SIGKILL. The first process itself needs up to three seconds.
const GRACE_S: u32 = 10;
/// How long to wait for a machine that another process is starting or removing.
const CONCURRENT_CHANGE_TIMEOUT: Duration = Duration::from_mins(1);
/// How often a container is tried to be paused.
const PAUSES_MAX: usize = 5;

pub(crate) struct Docker {
    pub(crate) connection: Arc<Connection>,
    pub(crate) settings: Settings,
    pub(crate) program: Program,
    pub(crate) images: Images,
    pub(crate) progress: Progress,
    pub(crate) addresses: Addresses,
    /// Set once the network is known to exist.
    pub(crate) network: Mutex<Option<Network>>,
    dialer: Arc<NetworkDialer>,
}

impl Docker {
    pub(crate) fn new(connection: Connection, settings: Settings, program: &Path) -> Self {
        let connection = Arc::new(connection);
        Self {
            dialer: Arc::new(NetworkDialer::new(Arc::clone(&connection))),
            connection,
            settings,
            program: Program::new(program),
            images: Images::default(),
            progress: Progress::default(),
            addresses: Addresses::default(),
            network: Mutex::default(),
        }
    }

    pub(crate) fn scope(&self) -> &Scope {
        &self.connection.scope
    }

    /// Returns the engine and an existing machine.
    async fn machine(&self, operation: &'static str, id: &MachineId) -> Result<(&Engine, Listed), ProviderError> {
        let engine = self.connection.engine(operation).await?;
        let found = find(engine, id).await.map_err(failed_for(operation, id))?;
        let missing = || ProviderError::permanent(operation, "there is no such machine").machine(id);
        Ok((engine, found.ok_or_else(missing)?))
    }

    /// Like `machine`, but unpauses it first: Podman cannot stop or kill paused containers.
    async fn unpaused(&self, operation: &'static str, id: &MachineId) -> Result<(&Engine, Listed), ProviderError> {
        let (engine, found) = self.machine(operation, id).await?;
        if found.machine().is_some_and(|machine| machine.state == MachineState::Paused) {
            engine.unpause(id.as_str()).await.map_err(failed_for(operation, id))?;
        }
        Ok((engine, found))
    }

    /// `docker network prune` removes the network of stopped containers, which then refer to an id that does not exist.
    async fn restore_network(&self, engine: &Engine, id: &MachineId, found: &Listed) -> Result<(), ProviderError> {
        let subnet = self.settings.subnet.or(found.address().map(Subnet::around));
        {
            let mut known = self.network.lock().await;
            *known = Some(network::ensure(engine, self.scope(), subnet).await.map_err(failed("make a network"))?);
        }
        self.cut_off(id).await?;
        self.heal(id).await
    }

    /// Removes what machines shared, and helper containers that an interrupted command has left.
    async fn remove_shared(&self, engine: &Engine) -> Result<(), ProviderError> {
        let failed = failed("release");
        let scope = self.scope();
        let left = list(engine, &[format!("{SCOPE}={}", scope.id)]).await.map_err(&failed)?;
        if left.iter().any(Listed::is_machine) {
            return Err(ProviderError::permanent("release", "the cluster still has machines"));
        }
        for container in left.iter().filter_map(Listed::container) {
            engine.remove(container).await.map_err(&failed)?;
        }
        network::remove(engine, scope).await.map_err(&failed)?;
        volumes::remove_all(engine, scope).await.map_err(&failed)
    }
}

impl ImageLimits for Docker {
    /// Without the setting, only the image itself shows whether it has systemd.
    fn lacks_systemd(&self, machines: &MachineBatch) -> Option<String> {
        let init = settings::read(machines.settings.as_ref()).0.init.or(self.settings.init);
        (init == Some(Init::Agent)).then(|| "write `init: systemd` under `docker`".to_owned())
    }
}

#[async_trait]
impl Provider for Docker {
    fn properties(&self) -> Properties {
        let description = "a private network of their container engine".to_owned();
        Properties {
            visible_within: VISIBLE_WITHIN,
            shared_folders: true,
            private_network: Some(PrivateNetwork { id: self.scope().shared_name(), description }),
            ..Properties::new(CONCURRENCY_MAX)
        }
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            power_off: Some(self),
            progress: Some(self),
            changes: Some(self),
            address_reservation: Some(self),
            faults: Some(self),
            image_limits: Some(self),
            ..Capabilities::default()
        }
    }

    /// Without its record, a scope has created nothing or the state was lost: an engine is asked, but need not exist.
    async fn list(&self, tags: &Tags) -> Result<Vec<Machine>, ProviderError> {
        let engine = match self.connection.engine("list").await {
            Err(_) if tags.is_empty() && !self.scope().is_remembered() => return Ok(Vec::new()),
            engine => engine?,
        };
        let mut labels: Vec<String> = tags.iter().map(|(key, value)| format!("{key}={value}")).collect();
        labels.push(if tags.is_empty() { format!("{SCOPE}={}", self.scope().id) } else { MACHINE.to_owned() });
        let found = list(engine, &labels).await.map_err(failed("list"))?;
        let ours = found.iter().filter(|listed| listed.is_machine() && listed.carries(tags));
        // A restored state may lack the record, and the id that is derived here may be another one.
        if !tags.is_empty()
            && let Some(id) = ours.clone().find_map(|listed| listed.label(SCOPE))
        {
            let failed =
                |error| ProviderError::permanent("list", "cannot store the address of the engine").source(error);
            self.scope().remember_as(id, engine.host()).map_err(failed)?;
        }
        Ok(ours.filter_map(Listed::machine).collect())
    }

    async fn preflight(&self, wanted: &[MachineBatch]) -> Result<Vec<Finding>, ProviderError> {
        self.program.check()?;
        preflight::check(self.connection.engine("look at the engine").await?, &self.program.path, wanted).await
    }

    async fn create(&self, request: &MachineRequest) -> Result<Machine, ProviderError> {
        Box::pin(self.make(request)).await
    }

    async fn wait_running(&self, id: &MachineId) -> Result<Machine, ProviderError> {
        let mut backoff = Backoff::from_millis(10, 500).within(CONCURRENT_CHANGE_TIMEOUT);
        loop {
            let (engine, found) = self.machine("wait for", id).await?;
            let machine = self.continue_with(engine, id, found).await?;
            if machine.state != MachineState::Creating || !backoff.wait().await {
                return Ok(machine);
            }
        }
    }

    async fn destroy(&self, id: &MachineId) -> Result<(), ProviderError> {
        let engine = self.connection.engine("destroy").await?;
        let mut backoff = Backoff::from_millis(10, 1000).within(CONCURRENT_CHANGE_TIMEOUT);
        while let Some(found) = find(engine, id).await.map_err(failed_for("destroy", id))? {
            match engine.remove(id.as_str()).await {
                // Another process is removing it.
                Err(error) if error.is_conflict() && backoff.wait().await => {}
                removed => {
                    removed.map_err(failed_for("destroy", id))?;
                    if let Some(address) = found.address() {
                        self.addresses.give_back(address).await;
                    }
                }
            }
        }
        Ok(())
    }

    async fn start(&self, id: &MachineId) -> Result<(), ProviderError> {
        let (engine, found) = self.machine("start", id).await?;
        let copied = self.program.ensure(engine, self.scope(), &found.image).await;
        copied.map_err(failed("copy the program"))?;
        match engine.start(id.as_str()).await {
            Err(error) if error.to_string().contains("network") && error.to_string().contains("not found") => {
                self.restore_network(engine, id, &found).await?;
                engine.start(id.as_str()).await.map_err(failed_for("start", id))
            }
            started => started.map_err(failed_for("start", id)),
        }
    }

    async fn reboot(&self, id: &MachineId) -> Result<(), ProviderError> {
        let (engine, found) = self.unpaused("reboot", id).await?;
        let copied = self.program.ensure(engine, self.scope(), &found.image).await;
        copied.map_err(failed("copy the program"))?;
        engine.restart(id.as_str(), GRACE_S).await.map_err(failed_for("reboot", id))
    }

    fn dialer(&self) -> Arc<dyn Dialer> {
        Arc::clone(&self.dialer) as Arc<dyn Dialer>
    }

    async fn console(&self, id: &MachineId, lines: usize) -> Result<Vec<String>, ProviderError> {
        let (engine, found) = self.machine("read the console", id).await?;
        if lines == 0 {
            return Ok(Vec::new());
        }
        let path = format!("/containers/{}/logs?stdout=true&stderr=true&tail={lines}", percent_encode(id.as_str()));
        let logs = engine.bytes(Call::get("read the console", path)).await;
        let logs = logs.map_err(failed_for("read the console", id))?;
        let mut text = Vec::new();
        if found.label(INIT) == Some("systemd") {
            // Output of a terminal has no frames.
            text.extend_from_slice(&logs);
        } else {
            Frames::default().feed(&logs, |_, data| text.extend_from_slice(data));
        }
        let text = String::from_utf8_lossy(&text);
        let all: Vec<&str> = text.lines().collect();
        Ok(all[all.len().saturating_sub(lines)..].iter().map(|line| (*line).to_owned()).collect())
    }

    async fn release(&self) -> Result<(), ProviderError> {
        match self.connection.engine("release").await {
            // As in `list`.
            Err(_) if !self.scope().is_remembered() => {}
            engine => self.remove_shared(engine?).await?,
        }
        *self.network.lock().await = None;
        self.program.forget().await;
        self.addresses.forget().await;
        let kept = |error| ProviderError::permanent("release", "cannot forget the address of the engine").source(error);
        self.scope().forget().map_err(kept)
    }
}

impl muster_provider::Progress for Docker {
    fn creating(&self, token: &ClientToken) -> Option<String> {
        Some(self.progress.of(token))
    }
}

impl AddressReservation for Docker {
    fn reserve_addresses(&self, addresses: &std::collections::BTreeSet<std::net::Ipv4Addr>) {
        self.addresses.reserved.send_replace(addresses.clone());
    }
}

#[async_trait]
impl PowerOff for Docker {
    async fn stop(&self, id: &MachineId) -> Result<(), ProviderError> {
        let (engine, _) = self.unpaused("stop", id).await?;
        engine.stop(id.as_str(), GRACE_S).await.map_err(failed_for("stop", id))
    }
}

#[async_trait]
impl Changes for Docker {
    async fn changed(&self, seen: u64) -> Result<Option<u64>, ProviderError> {
        let engine = self.connection.engine("watch").await?;
        events::changed(engine, self.scope(), seen).await.map(Some).map_err(failed("watch"))
    }
}

#[async_trait]
impl Faults for Docker {
    async fn pause(&self, id: &MachineId) -> Result<(), ProviderError> {
        let (engine, _) = self.machine("pause", id).await?;
        let mut paused = engine.pause(id.as_str()).await;
        for _ in 1..PAUSES_MAX {
            // runc gives up if processes start others while it freezes them.
            if paused.is_ok() {
                break;
            }
            paused = engine.pause(id.as_str()).await;
        }
        paused.map_err(failed_for("pause", id))
    }

    async fn resume(&self, id: &MachineId) -> Result<(), ProviderError> {
        let (engine, _) = self.machine("resume", id).await?;
        engine.unpause(id.as_str()).await.map_err(failed_for("resume", id))
    }

    async fn kill(&self, id: &MachineId) -> Result<(), ProviderError> {
        let (engine, _) = self.unpaused("kill", id).await?;
        match engine.kill(id.as_str()).await {
            Err(error) if error.is_conflict() => Ok(()),
            result => result.map_err(failed_for("kill", id)),
        }
    }

    async fn cut_off(&self, id: &MachineId) -> Result<(), ProviderError> {
        let (engine, _) = self.machine("cut off", id).await?;
        let path = format!("/networks/{}/disconnect", self.scope().shared_name());
        let order = Call::post("cut off a container", path).json(&json!({ "Container": id.as_str(), "Force": true }));
        match engine.order(order).await {
            Err(error) if error.to_string().contains("is not connected to") => Ok(()),
            result => result.map_err(failed_for("cut off", id)),
        }
    }

    async fn heal(&self, id: &MachineId) -> Result<(), ProviderError> {
        let (engine, found) = self.machine("heal", id).await?;
        let (Some(name), Some(address)) = (found.label(NAME), found.address()) else {
            return Err(ProviderError::permanent("heal", "it has no address").machine(id));
        };
        let path = format!("/networks/{}/connect", self.scope().shared_name());
        let endpoint = request::endpoint(name, address);
        let wanted = json!({ "Container": id.as_str(), "EndpointConfig": endpoint });
        match engine.order(Call::post("connect a container", path).json(&wanted)).await {
            Err(error) if error.to_string().contains("already") => Ok(()),
            result => result.map_err(failed_for("heal", id)),
        }
    }
}
