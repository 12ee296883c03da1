//! Takes one machine from power-on to an agent that answers. Each step is recorded first, so that another process can continue.

use std::time::{Duration, Instant};

use muster_bmc::{BootDevice, Power};
use muster_netboot::{Explanation, Firmware, MachineStatus, Stage};
use muster_provider::{BootChangeKind, ProviderError};
use muster_types::{MachineId, Timestamp};

use super::console::Recorder;
use super::services;
use crate::encryption::{encrypt_for, fingerprint};
use crate::file::definition::Mode;
use crate::hardware::Marks;
use crate::messages::{DiskOrder, Facts, Order};
use crate::metal::{Metal, Wait};
use crate::network::has_agent;
use crate::observe::{describe, own_status};
use crate::power;
use crate::record::{Attempt, Progress, Record};

/// Agents and BMCs report no events.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const POWER_INTERVAL: Duration = Duration::from_secs(45);
/// The first stage prints its key every second.
const FINGERPRINT_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns when the agent's port accepts connections.
pub(crate) async fn finish(metal: &Metal, id: &MachineId) -> Result<Record, ProviderError> {
    let record = metal.records.get(id)?;
    if record.attempt.is_done && has_agent(record.address).await {
        return Ok(record);
    }
    let console = Recorder::open(metal, &record).await;
    let mut watch = Watch { metal, record, console, since: Instant::now(), power_checked: Instant::now() };
    let result = Box::pin(watch.run()).await;
    metal.waiting_for.lock().remove(id);
    watch.console.close().await;
    result.map(|()| watch.record)
}

struct Watch<'a> {
    metal: &'a Metal,
    record: Record,
    console: Recorder,
    since: Instant,
    power_checked: Instant,
}

impl Watch<'_> {
    async fn run(&mut self) -> Result<(), ProviderError> {
        loop {
            if self.record.attempt.begun_at.is_none() {
                self.begin().await?;
            }
            let (own, explanation) = self.look().await?;
            if self.advance(&own).await? {
                return self.complete(&own).await;
            }
            let by_hand = self.record.boot.bmc.is_none() && explanation.stage.is_none() && !self.record.attempt.is_done;
            let request = format!("turn {} on, or restart it, and let it boot from the network", self.record.mac);
            self.show(if by_hand && self.record.boots_from_network() { request } else { describe(&explanation) });
            let limit = self.metal.boot_timeout(self.record.mode);
            if own.stage == Some(Stage::Failed) || own.second_boot_id.is_some() || self.since.elapsed() > limit {
                let stage = explanation.stage.map(|stage| format!(" beyond the stage `{stage}`")).unwrap_or_default();
                let hint = explanation
                    .remedy
                    .unwrap_or_else(|| "if it is only slow, raise `boot_timeout` under `metal`".to_owned());
                return Err(failed(format!(
                    "it has not come{}: {}",
                    if stage.is_empty() { " up" } else { &stage },
                    explanation.cause
                ))
                .hint(hint));
            }
            self.check_power().await?;
            self.console.record_for(POLL_INTERVAL).await;
        }
    }

    fn show(&self, reason: String) {
        self.metal.waiting_for.lock().insert(self.record.id(), Wait { reason, is_upload: false });
    }

    fn change(&mut self, change: impl FnOnce(&mut Record)) -> Result<(), ProviderError> {
        self.record = self.metal.records.update(&self.record.id(), change)?;
        Ok(())
    }

    async fn update_service(&self) -> Result<(), ProviderError> {
        services::update(self.metal, &services::required_server(self.metal, &self.record).await?).await
    }

    /// Tells the machine to boot.
    async fn begin(&mut self) -> Result<(), ProviderError> {
        let (metal, name) = (self.metal, self.record.name.clone());
        let bmc = metal.bmcs.of(&self.record.boot)?;
        if let Some(bmc) = bmc.as_ref().filter(|_| self.record.is_unfinished())
            && metal.bmcs.noted(bmc, bmc.power().await)? == Power::On
            && !metal.is_permitted(&name, |kind| *kind == BootChangeKind::Reset)
        {
            let hint = "run `muster up` again, which asks before it resets the machine";
            return Err(failed("it is running, and the plan did not say that it is reset".to_owned()).hint(hint));
        }
        let runs_installer = self.record.mode == Mode::Installer && self.record.boots_from_network();
        if runs_installer && !metal.is_permitted(&name, |kind| *kind == BootChangeKind::Overwrite(None)) {
            let hint = format!("run `muster up --allow-destroy={name}`");
            return Err(failed("its installer may erase any of its disks".to_owned()).hint(hint));
        }
        let (program, before) = (metal.served_program().await?, self.record.progress);
        self.change(|record| {
            (record.progress, record.program) = (before.max(Progress::Started), program);
            record.attempt.consented_at = runs_installer.then(Timestamp::now);
        })?;
        if self.record.is_served() {
            let wait = Wait { reason: services::UPDATING.to_owned(), is_upload: true };
            metal.waiting_for.lock().insert(self.record.id(), wait);
            if let Err(error) = self.update_service().await {
                self.change(|record| (record.progress, record.attempt.consented_at) = (before, None))?;
                return Err(error);
            }
        }
        self.show("its BMC".to_owned());
        match &bmc {
            Some(bmc) if self.record.boots_from_network() => {
                metal.bmcs.noted(bmc, bmc.boot_from(BootDevice::Network).await)?;
            }
            Some(bmc) => metal.bmcs.noted(bmc, bmc.power_on().await)?,
            None => power::wake(metal.settings.interface.as_deref(), self.record.mac),
        }
        if runs_installer {
            metal.use_up_permits(&name);
        }
        (self.since, self.power_checked) = (Instant::now(), Instant::now());
        self.change(|record| record.attempt.begun_at = Some(Timestamp::now()))
    }

    /// What the boot service has seen of this attempt.
    async fn look(&self) -> Result<(MachineStatus, Explanation), ProviderError> {
        let unseen = |cause: String| (MachineStatus::default(), Explanation { stage: None, cause, remedy: None });
        if !self.record.is_served() {
            return Ok(unseen("it boots from its disk".to_owned()));
        }
        let server = services::required_server(self.metal, &self.record).await?;
        let status = match services::status(self.metal, &server).await {
            Ok(status) => status,
            Err(cause) => return Ok(unseen(cause)),
        };
        let own = own_status(&status, &self.record);
        if status.serving.is_none() || own.is_none() {
            services::doubt(self.metal, &server).await;
            services::update(self.metal, &server).await?;
        }
        Ok((own.cloned().unwrap_or_default(), services::explanation(self.metal, &status, &self.record)))
    }

    /// Returns true when the machine runs.
    async fn advance(&mut self, own: &MachineStatus) -> Result<bool, ProviderError> {
        if own.is_installed && self.record.mode != Mode::Diskless && self.record.progress < Progress::Installed {
            self.change(|record| (record.progress, record.installer) = (Progress::Installed, None))?;
            self.since = Instant::now();
        }
        if own.stage == Some(Stage::WaitingForOrder) && own.second_boot_id.is_none() && self.record.boots_from_network()
        {
            self.give_order(own).await?;
        }
        let may_run = match self.record.mode {
            Mode::Diskless => {
                self.record.attempt.is_done || matches!(own.stage, Some(Stage::Starting | Stage::Running))
            }
            Mode::Disk | Mode::Installer => self.record.progress >= Progress::Installed,
        };
        Ok(may_run && has_agent(self.record.address).await)
    }

    async fn give_order(&mut self, own: &MachineStatus) -> Result<(), ProviderError> {
        let facts = own.facts.clone().and_then(|facts| serde_json::from_value::<Facts>(facts).ok());
        let facts = facts.ok_or_else(|| failed("its first stage has sent no valid report".to_owned()))?;
        let attempt = &self.record.attempt;
        let is_recent = !attempt.is_done && attempt.age() < self.metal.boot_timeout(self.record.mode);
        if is_recent && attempt.order.as_ref().is_some_and(|(key, _)| *key == facts.key) {
            return self.update_service().await;
        }
        let is_first = is_recent && attempt.order.is_none();
        self.change(|record| record.hardware = Some(facts.hardware.clone()))?;
        let disk = (self.record.mode == Mode::Disk).then(|| self.choose_disk(&facts)).transpose()?;
        // Anybody can claim a MAC address, so only the boot that Muster has just caused is trusted without the console.
        if !self.is_on_console(&facts).await? {
            if !is_first {
                self.metal.permit_reset(&self.record.name);
                return self.change(|record| record.attempt = Attempt::new());
            }
            let reason =
                self.console.problem().unwrap_or("its console does not show its key; check `console` under `metal`");
            if self.record.boot.verify_console {
                return Err(
                    failed(format!("it cannot be verified: {reason}")).hint("repair that, or remove `verify_console`")
                );
            }
            self.metal.warn(&self.record.name, &format!("only its MAC address was checked: {reason}"));
        }
        let order = Order {
            attempt: self.record.attempt.id.clone(),
            user_data: self.record.user_data.clone(),
            disk: disk.clone(),
        };
        let order = encrypt_for(&facts.key, serde_json::json!(order).to_string().as_bytes());
        let order = order.map_err(|error| failed("its first stage has sent no valid key".to_owned()).source(error))?;
        self.change(|record| {
            let begun_at = if is_recent { record.attempt.begun_at } else { Some(Timestamp::now()) };
            record.attempt =
                Attempt { begun_at, order: Some((facts.key, order)), is_done: false, ..record.attempt.clone() };
            record.disk = disk.map(|disk| disk.id);
        })?;
        self.metal.use_up_permits(&self.record.name);
        self.update_service().await
    }

    /// False if the console shows no key. Fails if it shows another one.
    async fn is_on_console(&mut self, facts: &Facts) -> Result<bool, ProviderError> {
        self.show("its key on its console".to_owned());
        match self.console.next_fingerprint(FINGERPRINT_TIMEOUT).await {
            Some(shown) if shown != fingerprint(&facts.key) => {
                let message =
                    format!("the machine that reports as {} is not the one that its BMC controls", self.record.mac);
                Err(failed(message).hint(
                    "check that `mac` and `bmc` belong together, and that no other machine uses this MAC address",
                ))
            }
            shown => Ok(shown.is_some()),
        }
    }

    fn choose_disk(&self, facts: &Facts) -> Result<DiskOrder, ProviderError> {
        let (name, mac) = (&self.record.name, self.record.mac);
        let disk = facts.hardware.choose(self.record.boot.disk.as_deref()).map_err(|problem| {
            failed(problem).hint(format!("name the disk by its serial number, as in `{{ mac: \"{mac}\", disk: SERIAL }}`, and run `muster up` again"))
        })?;
        let is_allowed =
            |kind: &BootChangeKind| matches!(kind, BootChangeKind::Overwrite(Some(id)) if disk.is_named(id));
        let is_own = disk.mark == Marks::of(&self.record.token).unfinished;
        if disk.content.is_empty() || is_own || self.metal.is_permitted(name, is_allowed) {
            return Ok(DiskOrder { id: disk.id().to_owned(), content: disk.content.clone() });
        }
        let hint = if disk.mark.is_empty() {
            ""
        } else {
            "Muster has installed it; if its cluster's state was lost, restore a backup of the state. "
        };
        Err(failed(format!("its disk is not blank, and was not written: {disk}"))
            .hint(format!("{hint}To erase the disk, run `muster up --allow-destroy={name}`")))
    }

    async fn check_power(&mut self) -> Result<(), ProviderError> {
        if self.power_checked.elapsed() < POWER_INTERVAL {
            return Ok(());
        }
        self.power_checked = Instant::now();
        let Some(bmc) = self.metal.bmcs.for_observing(&self.record.boot) else { return Ok(()) };
        match bmc.power().await {
            // Installers may end like this.
            Ok(Power::Off) if self.record.progress == Progress::Installed => {
                self.metal.bmcs.noted(&bmc, bmc.power_on().await)
            }
            Ok(Power::Off) => Err(failed("its BMC reports that it is off".to_owned())
                .hint("check its power supply, and the BMC's event log; then run `muster up` again")),
            Ok(Power::On) | Err(_) => Ok(()),
        }
    }

    async fn complete(&mut self, own: &MachineStatus) -> Result<(), ProviderError> {
        let facts = own.facts.clone().and_then(|facts| serde_json::from_value::<Facts>(facts).ok());
        let (was_served, is_first) = (self.record.is_served(), self.record.progress < Progress::Ready);
        if let Some((address, firmware)) = self.record.boot.bmc.as_ref().zip(own.firmware).filter(|_| is_first) {
            self.metal.bmcs.change(address, |learned| learned.is_uefi = Some(firmware != Firmware::Bios))?;
        }
        self.change(|record| {
            (record.progress, record.attempt.is_done, record.attempt.order) = (Progress::Ready, true, None);
            if let Some(Facts { hardware, root, .. }) = facts {
                (record.hardware, record.booted_root) = (Some(hardware), root);
            }
        })?;
        if let Some(warning) = crate::observe::without_key(&self.record).filter(|_| is_first) {
            self.metal.warn(&self.record.name, warning);
        }
        if was_served { self.update_service().await } else { Ok(()) }
    }
}

fn failed(message: String) -> ProviderError {
    ProviderError::permanent("boot", message)
}
