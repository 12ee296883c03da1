//! Boots installed machines into the first stage, and gives them orders about single files.

use std::net::Ipv4Addr;

use muster_bmc::{BootDevice, Power};
use muster_netboot::{Boot, BootConfig, BootMachine, Document, InterfaceChoice, Loader, Stage, explain};
use muster_provider::{ImageContent, ProviderError};
use muster_stdx::Backoff;
use tokio::sync::Mutex;

use crate::boot::config;
use crate::boot::console::Recorder;
use crate::boot::temporary::{TemporaryService, failed};
use crate::encryption::{decrypt, encrypt_for};
use crate::file::definition::Mode;
use crate::messages::{Facts, FoundSystem, HTTP_PORT, ORDER, RESCUE, RescueOrder, RescueReply, ServedFile};
use crate::metal::Metal;
use crate::network::has_agent;
use crate::observe::describe;
use crate::record::{Attempt, Image, Record};
use crate::{power, switching};

pub(super) struct Rescue<'a> {
    metal: &'a Metal,
    service: TemporaryService,
    config: Mutex<BootConfig>,
    pub(super) image: Image,
    program: ServedFile,
}

pub(super) fn problem(record: &Record, text: &str) -> ProviderError {
    ProviderError::permanent("repair", format!("{}: {text}", record.mac))
}

pub(super) fn interface(metal: &Metal) -> Result<&str, ProviderError> {
    metal.settings.interface.as_deref().ok_or_else(|| {
        ProviderError::permanent("repair", "this machine must serve the boot for a repair")
            .hint("connect it to the boot network, and set `interface` under `metal`")
    })
}

impl<'a> Rescue<'a> {
    /// Touches no machine yet.
    pub(super) async fn start(metal: &'a Metal) -> Result<Self, ProviderError> {
        let (interface, request) = (interface(metal)?, metal.image_request(None, &ImageContent::default()));
        let (addressing, port) = (config::addressing(&metal.settings)?, metal.settings.http_port.unwrap_or(HTTP_PORT));
        let mut config = BootConfig::new(InterfaceChoice::Name(interface.to_owned()), addressing, port);
        let service = TemporaryService::start(&config, &metal.runtime_dir).await.map_err(failed)?;
        let (image, program) = service.load((&metal.images, &request), &metal.program_path()?, &|_| {}).await?;
        config.kept_files.insert(program.name.clone());
        Ok(Self { metal, service, config: Mutex::new(config), image, program })
    }

    /// Returns when the machine waits for orders.
    pub(super) async fn boot(&self, record: &Record) -> Result<Facts, ProviderError> {
        let (metal, machine) = (self.metal, self.machine(record).await?);
        self.configure(|config| config.machines.push(machine)).await?;
        if let Some(bmc) = metal.bmcs.of(&record.boot)? {
            metal.bmcs.require_match(&bmc, record.mac).await?;
            if metal.bmcs.noted(&bmc, bmc.power().await)? == Power::On {
                switching::shut_down(metal, record, &bmc, false).await?;
            }
            metal.bmcs.noted(&bmc, bmc.boot_from(BootDevice::Network).await)?;
        } else {
            power::wake(metal.settings.interface.as_deref(), record.mac);
        }

        let facts = self.first_stage(record).await?;
        let mut console = Recorder::open(metal, record).await;
        let is_verified = console.shows_key(&facts.key, record.mac).await;
        console.close().await;
        if !is_verified? {
            if record.boot.verify_console {
                return Err(problem(record, "its console does not show its key").hint("check `console` under `metal`"));
            }
            tracing::warn!("{}: only its MAC address was checked, since its console shows no key", record.mac);
        }
        Ok(facts)
    }

    async fn machine(&self, record: &Record) -> Result<BootMachine, ProviderError> {
        let arguments = format!("{RESCUE} {}", config::kernel_arguments(record));
        let boot = Boot::Linux(config::first_stage(&self.image, &self.program, &arguments));
        let mut machine = BootMachine { boot, order: Attempt::new().id, ..config::machine(record) };
        let loader = std::path::Path::new(&record.boot.loader);
        if loader.is_absolute() {
            let (file, mut client) = (config::own_loader(loader)?, self.service.client().await.map_err(failed)?);
            client.put_file(&file.name, &file.sha256, loader).await.map_err(failed)?;
            machine.loader = Loader::File(file.name);
        }
        Ok(machine)
    }

    async fn first_stage(&self, record: &Record) -> Result<Facts, ProviderError> {
        let (mut client, mut backoff) = (self.service.client().await.map_err(failed)?, backoff(self.metal));
        loop {
            let status = client.status().await.map_err(failed)?;
            let own = status.machines.get(&record.mac).cloned().unwrap_or_default();
            let has_failed = own.stage == Some(Stage::Failed) || own.second_boot_id.is_some();
            let facts = own.facts.filter(|_| own.stage == Some(Stage::WaitingForOrder) && !has_failed);
            if let Some(facts) = facts.and_then(|facts| serde_json::from_value(facts).ok()) {
                return Ok(facts);
            }
            if has_failed || !backoff.wait().await {
                let waited = self.metal.boot_timeout(Mode::Disk);
                return Err(problem(
                    record,
                    &describe(&explain(&status, record.mac, waited, &*self.config.lock().await)),
                ));
            }
        }
    }

    pub(super) async fn order(
        &self,
        record: &Record,
        facts: &Facts,
        order: RescueOrder,
    ) -> Result<Option<FoundSystem>, ProviderError> {
        let order = RescueOrder { key: rand::random(), ..order };
        let text = encrypt_for(&facts.key, serde_json::json!(order).to_string().as_bytes());
        let text = text.map_err(|error| problem(record, "its first stage has sent no valid key").source(error))?;
        self.configure(|config| {
            if let Some(machine) = config.machines.iter_mut().find(|machine| machine.mac == record.mac) {
                machine.documents.insert(ORDER.to_owned(), Document { text, until: None });
            }
        })
        .await?;

        let (mut client, mut backoff) = (self.service.client().await.map_err(failed)?, backoff(self.metal));
        while backoff.wait().await {
            let stored = hex::decode(client.sealed(record.mac).await.map_err(failed)?).unwrap_or_default();
            if let Some(reply) =
                decrypt(&order.key, &stored).and_then(|it| serde_json::from_slice::<RescueReply>(&it).ok())
            {
                return reply.map_err(|cause| problem(record, &cause));
            }
        }
        Err(problem(record, "its first stage does not answer").hint("run the command again"))
    }

    pub(super) async fn stop(self) {
        self.service.stop().await;
    }

    async fn configure(&self, change: impl FnOnce(&mut BootConfig)) -> Result<(), ProviderError> {
        let mut config = self.config.lock().await;
        change(&mut config);
        self.service.apply(&config).await.map_err(failed)
    }
}

fn backoff(metal: &Metal) -> Backoff {
    Backoff::from_millis(500, 3000).within(metal.boot_timeout(Mode::Disk))
}

pub(super) async fn wait_for_agent(metal: &Metal, address: Ipv4Addr) -> Result<(), ProviderError> {
    let mut backoff = backoff(metal);
    while !has_agent(address).await {
        if !backoff.wait().await {
            let error = ProviderError::permanent("repair", format!("no agent answers at {address} after the restart"));
            return Err(error.hint("look at the machine's console, then run the command again"));
        }
    }
    Ok(())
}
