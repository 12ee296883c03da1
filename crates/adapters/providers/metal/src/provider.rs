//! Implements the interfaces of a provider.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join_all;
use ipnet::Ipv4Net;
use muster_doc::Tree;
use muster_provider::{
    AgentUpdate, Agents, BootChange, BootChangeKind, BootPlan, BootServiceReport, Capabilities, ClaimedHosts, Dialer,
    Finding, Machine, MachineBatch, MachineRequest, MachineState, NetworkBoot, PowerOff, Properties, Provider,
    ProviderError, Repair, Tags, WantedMachine,
};
use muster_stdx::chain;
use muster_types::{MachineId, NodeName, Redacted};

use crate::boot::console::{self, Recorder};
use crate::boot::{attempt, health, services};
use crate::file::definition::{self, Definition, Mode};
use crate::file::installer::{Installer, Target};
use crate::messages::PROGRAM;
use crate::metal::Metal;
use crate::network::DirectDialer;
use crate::record::{Attempt, Progress, Record};
use crate::repair::{card, in_place, takeover};
use crate::{claim, observe, planning, switching};

const CONCURRENCY_MAX: usize = 64;
/// The self-test of a server with much memory, and a boot.
const RESTART_TIME: Duration = Duration::from_mins(10);
/// How long `console` listens before it shows the recording.
const CONSOLE_TIME: Duration = Duration::from_secs(2);

#[async_trait]
impl Provider for Metal {
    fn properties(&self) -> Properties {
        Properties {
            // An attempt ends by itself with the reason, after a time for the installation and one for the boot.
            boot_timeout: self.boot_timeout(Mode::Installer).saturating_mul(3).saturating_add(Duration::from_hours(1)),
            boots_remotely: true,
            repair_max: Repair::Reboot,
            restart_time: self.settings.restart_time.unwrap_or(RESTART_TIME),
            ..Properties::new(CONCURRENCY_MAX)
        }
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            power_off: Some(self),
            agent_update: Some(self),
            progress: Some(self),
            network_boot: Some(self),
            image_builder: Some(self.images.clone()),
            ..Capabilities::default()
        }
    }

    async fn list(&self, tags: &Tags) -> Result<Vec<Machine>, ProviderError> {
        let mut records = self.records.all()?;
        records.retain(|record| tags.iter().all(|(key, value)| record.tags.get(key) == Some(value)));
        Ok(join_all(records.iter().map(|record| Box::pin(observe::observe(self, record)))).await)
    }

    async fn preflight(&self, wanted: &[MachineBatch]) -> Result<Vec<Finding>, ProviderError> {
        wanted.iter().flat_map(|batch| &batch.shared_folders).try_for_each(|folder| refuse_sharing(folder))?;
        muster_provider::require_static(&self.program, "the machines")?;
        Ok(Vec::new())
    }

    async fn create(&self, request: &MachineRequest) -> Result<Machine, ProviderError> {
        request.shared_folders.iter().try_for_each(|folder| refuse_sharing(folder))?;
        Ok(claim::claim(self, request).await?.machine(MachineState::Creating, None))
    }

    async fn wait_running(&self, id: &MachineId) -> Result<Machine, ProviderError> {
        let record = Box::pin(attempt::finish(self, id)).await.map_err(|error| error.machine(id))?;
        Ok(record.machine(MachineState::Running, None))
    }

    async fn destroy(&self, id: &MachineId) -> Result<(), ProviderError> {
        let Some(record) = self.records.find(id)? else { return Ok(()) };
        Box::pin(switching::release(self, &record)).await
    }

    async fn start(&self, id: &MachineId) -> Result<(), ProviderError> {
        Box::pin(switching::start(self, &self.records.get(id)?)).await
    }

    async fn reboot(&self, id: &MachineId) -> Result<(), ProviderError> {
        Box::pin(switching::reboot(self, &self.records.get(id)?)).await
    }

    fn dialer(&self) -> Arc<dyn Dialer> {
        Arc::new(DirectDialer)
    }

    async fn console(&self, id: &MachineId, lines: usize) -> Result<Vec<String>, ProviderError> {
        let record = self.records.get(id)?;
        let mut recorder = Recorder::open(self, &record).await;
        let problem = recorder.problem().map(str::to_owned);
        if problem.is_none() {
            recorder.record_for(CONSOLE_TIME).await;
        }
        recorder.close().await;
        match (fs_err::read(console::file(self, record.mac)), problem) {
            (Ok(recorded), _) => Ok(console::lines(&recorded, lines)),
            (Err(_), None) => Ok(Vec::new()),
            (Err(_), Some(problem)) => Err(ProviderError::permanent("read the console", problem)
                .hint("a console needs a BMC with serial over LAN, and ipmitool on this machine")),
        }
    }

    async fn release(&self) -> Result<(), ProviderError> {
        if !self.records.all()?.is_empty() {
            return Ok(());
        }
        let failed = |error| ProviderError::permanent("release", "cannot remove the boot service").source(error);
        self.own_service.stop().await.and_then(|()| muster_sys::user::remove_tree(&self.folder)).map_err(failed)?;
        Ok(self.documents.clear()?)
    }
}

fn refuse_sharing(folder: &std::path::Path) -> Result<(), ProviderError> {
    let message = format!("physical machines cannot share {} without a file server", folder.display());
    Err(ProviderError::permanent("create", message).hint("share it by a volume with NFS"))
}

#[async_trait]
impl PowerOff for Metal {
    async fn stop(&self, id: &MachineId) -> Result<(), ProviderError> {
        Box::pin(switching::stop(self, &self.records.get(id)?)).await
    }
}

#[async_trait]
impl AgentUpdate for Metal {
    async fn update_agent(&self, id: &MachineId) -> Result<(), ProviderError> {
        let program = self.served_program().await?;
        let command = format!(
            "set -e; cat >{PROGRAM}.new; sha256sum {PROGRAM}.new | grep -q ^{}; chmod 755 {PROGRAM}.new; sync {PROGRAM}.new; \
             mv {PROGRAM}.new {PROGRAM}; systemd-run --quiet --on-active=1 --timer-property=AccuracySec=100ms \
             systemctl try-restart muster-agent",
            program.sha256
        );
        let (record, path) = (self.records.update(id, |record| record.program = program)?, self.program_path()?);
        let sent = async { self.agents()?.run(&record.name, &command, &path).await };
        sent.await.map_err(|error| ProviderError::temporary("update the agent", chain(&error)))?;
        // The old agent answers until its restart.
        tokio::time::sleep(Duration::from_secs(3)).await;
        if record.is_served() {
            services::update(self, &services::required_server(self, &record).await?).await?;
        }
        Ok(())
    }
}

impl muster_provider::Progress for Metal {
    fn booting(&self, id: &MachineId) -> Option<String> {
        self.waiting_for.lock().get(id).map(|wait| wait.reason.clone())
    }

    fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut self.warnings.lock())
    }
}

impl Metal {
    /// Carries out what an approved change means for the record of a machine that stays.
    fn change_record(
        &self,
        record: &Record,
        wanted: &WantedMachine,
        kind: &BootChangeKind,
    ) -> Result<(), ProviderError> {
        let (definition, id) = (Definition::new(self.block.as_ref(), wanted.settings.as_ref())?, record.id());
        match kind {
            BootChangeKind::Settings | BootChangeKind::Bmc => {
                self.records.update(&id, |record| {
                    record.boot = definition.boot;
                })?;
            }
            BootChangeKind::Restart => {
                let network = Some(definition.network(record.address)?);
                self.records.update(&id, |record| (record.attempt, record.network) = (Attempt::new(), network))?;
            }
            BootChangeKind::Overwrite(None) if definition.mode == Mode::Installer => {
                let installer =
                    Installer::new(&Target { definition: &definition, name: &record.name, address: record.address })?;
                self.records.update(&id, |record| record.installer = Some(installer))?;
            }
            BootChangeKind::Image => {
                let image = self.images.current(&self.image_request(wanted.image.as_ref(), &wanted.content))?;
                let Some(image) = image.filter(|image| record.rejected_image.as_ref() != Some(&image.id)) else {
                    return Ok(());
                };
                self.records.update(&id, |record| {
                    let replaced = std::mem::replace(&mut record.image, image);
                    // The way back leads to an image that has booted.
                    if replaced.root.name == record.booted_root
                        || record.previous_image.is_none() && record.progress == Progress::Ready
                    {
                        record.previous_image = Some(replaced);
                    }
                    record.rejected_image = None;
                })?;
            }
            _ => {}
        }
        Ok(())
    }
}

#[async_trait]
impl NetworkBoot for Metal {
    fn use_agents(&self, agents: Arc<dyn Agents>) {
        self.agents.get_or_init(|| agents);
    }

    async fn plan(&self, wanted: &[WantedMachine]) -> Result<BootPlan, ProviderError> {
        planning::plan(self, wanted).await
    }

    async fn approve(&self, wanted: &[WantedMachine], changes: &[BootChange]) -> Result<(), ProviderError> {
        *self.permits.lock() =
            changes.iter().filter_map(|change| Some((change.node.clone()?, change.kind.clone()))).collect();
        let records = self.records.all()?;
        for machine in wanted {
            let definition = Definition::new(self.block.as_ref(), machine.settings.as_ref())?;
            self.reserved.lock().extend(definition.address);
            let record = planning::record_of(machine, &definition, &records)?.filter(|_| !machine.is_new);
            let is_incomplete = |stored: &Record| {
                stored.name == machine.name && (stored.network.is_none() || !stored.found_files.is_empty())
            };
            if let Some(record) = record.as_ref().filter(|_| records.iter().any(is_incomplete)) {
                self.records.put(&Record { found_files: [].into(), ..record.clone() })?;
            }
            for change in changes.iter().filter(|change| change.node.as_ref() == Some(&machine.name)) {
                if let (BootChangeKind::Certificate, Some(bmc)) = (&change.kind, &definition.boot.bmc) {
                    self.bmcs.change(bmc, |learned| learned.certificate = None)?;
                }
                record.iter().try_for_each(|record| self.change_record(record, machine, &change.kind))?;
            }
        }
        self.keep_images()
    }

    async fn change_systems(&self, wanted: &[WantedMachine], changes: &[BootChange]) -> Result<(), ProviderError> {
        in_place::change(self, wanted, changes).await
    }

    fn recognise(&self, hosts: &[MachineBatch]) -> Result<Vec<Option<NodeName>>, ProviderError> {
        card::recognise(self, hosts)
    }

    fn equivalent_definitions(&self, id: &MachineId, settings: Option<&Tree>, image: Option<&str>) -> Vec<String> {
        let (Ok(record), Ok(wanted)) = (self.records.get(id), Definition::new(self.block.as_ref(), settings)) else {
            return Vec::new();
        };

        // Only a system on a disk is worth a repair.
        if record.mac != wanted.mac && record.boots_from_network() {
            return Vec::new();
        }
        let subnets = (0..32).map(|prefix| Some(Ipv4Net::new_assert(record.address, prefix).trunc()));
        let subnets = [wanted.settings.subnet, None].into_iter().chain(subnets);
        let macs = [record.first_mac(), record.mac];
        subnets
            .flat_map(|subnet| macs.map(|mac| definition::text(&wanted.settings, Some(mac), subnet, image)))
            .collect()
    }

    async fn rescue(&self, hosts: &[MachineBatch]) -> Result<Box<dyn ClaimedHosts + '_>, ProviderError> {
        Ok(Box::new(takeover::InstalledMachines::open(self, hosts).await?))
    }

    async fn update_services(&self) -> Vec<ProviderError> {
        let mut errors = services::update_all(self).await;
        errors.extend(self.keep_images().err());
        errors
    }

    async fn services(&self, limit: Duration) -> Result<Vec<BootServiceReport>, ProviderError> {
        health::observe(self, limit).await
    }

    async fn resume_service(&self) -> Result<(), ProviderError> {
        services::resume_own(self).await
    }

    fn remains(&self) -> Vec<String> {
        self.remains.lock().clone()
    }

    fn is_diskless(&self, id: &MachineId) -> bool {
        self.records.find(id).is_ok_and(|record| record.is_some_and(|record| record.mode == Mode::Diskless))
    }

    fn renew_user_data(&self, id: &MachineId, user_data: Redacted<String>) -> Result<(), ProviderError> {
        self.records.update(id, |record| record.user_data = user_data).map(drop)
    }

    async fn roll_back(&self, id: &MachineId) -> Result<String, ProviderError> {
        let record = self.records.get(id)?;
        // After an interrupted call, only the service is still to be updated.
        if let Some(previous) = record.previous_image.clone() {
            self.records.update(id, |record| {
                record.rejected_image = Some(std::mem::replace(&mut record.image, previous).id);
                record.previous_image = None;
            })?;
        } else if record.rejected_image.is_none() {
            return Err(ProviderError::permanent("roll back", "it has had no other image")
                .hint("change `image` in the file instead"));
        }
        services::update(self, &services::required_server(self, &record).await?).await?;
        self.keep_images()?;
        Ok(self.records.get(id)?.image.id.to_string())
    }
}
