//! Takes one machine from power-on to an agent that answers. Each step is recorded first, so that another process can continue.

use std::time::{Duration, Instant};

use muster_bmc::{Bmc, BootDevice, Off, Power};
use muster_netboot::{Explanation, Firmware, MachineStatus, Stage};
use muster_provider::{BootChangeKind, ProviderError};
use muster_types::{MachineId, Timestamp};

use super::console::Recorder;
use super::{consent, services};
use crate::encryption::encrypt_for;
use crate::file::definition::{BootSettings, Mode};
use crate::file::settings::BootMode;
use crate::hardware::{Hardware, Marks, rule};
use crate::messages::{DiskOrder, Facts, Order};
use crate::metal::{Metal, Wait};
use crate::network::has_agent;
use crate::observe::{describe, own_status};
use crate::power;
use crate::record::{Attempt, Progress, Record};

/// Agents and BMCs report no events.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const POWER_INTERVAL: Duration = Duration::from_secs(45);

/// Returns when the agent's port accepts connections.
pub(crate) async fn finish(metal: &Metal, id: &MachineId) -> Result<Record, ProviderError> {
    let record = metal.records.get(id)?;
    if record.attempt.is_done && has_agent(record.address).await {
        return Ok(record);
    }
    let console = Recorder::open(metal, &record).await;
    let ((held, to_hold), now) = (tokio::sync::watch::channel(None), Instant::now());
    let mut watch = Watch { metal, record, console, held, may_change_mode: false, since: now, power_checked: now };
    let result = tokio::select! {
    // The order is held for as long as the boot is watched.
    result = Box::pin(watch.run()) => result,
    never = Box::pin(consent::hold(metal, to_hold)) => match never {},
    };
    metal.waiting_for.lock().remove(id);
    watch.console.close().await;
    result.map(|()| watch.record)
}

struct Watch<'a> {
    metal: &'a Metal,
    record: Record,
    console: Recorder,
    held: tokio::sync::watch::Sender<consent::Held>,
    /// This process has caused its first boot, in a mode that is a guess.
    may_change_mode: bool,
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
            self.may_change_mode &= own.first_seen.is_none();
            if self.may_change_mode && self.since.elapsed() > limit / 3 {
                Box::pin(self.try_other_mode(limit / 6)).await?;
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
        if let Some(bmc) = bmc.as_ref().filter(|_| self.record.is_unfinished()) {
            metal.bmcs.require_match(bmc, self.record.mac).await?;
        }
        let runs_installer = self.record.mode == Mode::Installer && self.record.boots_from_network();
        if runs_installer {
            self.require_consent_to_installer()?;
            self.hold_order().await?;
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
                let is_set = self.boot_from_network(bmc).await?;
                self.may_change_mode = is_set && self.record.is_unfinished() && self.record.boot.boot_mode.is_none();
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

    /// Returns false if the BMC has only switched the power.
    async fn boot_from_network(&self, bmc: &Bmc) -> Result<bool, ProviderError> {
        let Some(problem) = self.metal.bmcs.noted(bmc, bmc.boot_from(BootDevice::Network).await)? else {
            return Ok(true);
        };
        self.metal.warn(&self.record.name, &format!("{problem}, so the network must be first in its boot order"));
        Ok(false)
    }

    /// In the wrong mode, the firmware may have started an older system, which gets this time to shut down.
    async fn try_other_mode(&mut self, patience: Duration) -> Result<(), ProviderError> {
        self.may_change_mode = false;
        let bmcs = &self.metal.bmcs;
        let Some(bmc) = bmcs.of(&self.record.boot)? else { return Ok(()) };
        let Ok(Some(is_uefi)) = bmc.other_mode().await else { return Ok(()) };
        let mode = if is_uefi { "uefi" } else { "bios" };
        self.metal.warn(&self.record.name, &format!("it has not asked to boot, so `boot_mode: {mode}` is tried"));
        self.show(format!("its shutdown, before it is booted with `boot_mode: {mode}`"));

        bmcs.noted(&bmc, bmc.power_off(Off::Soft).await)?;
        let mut backoff = muster_stdx::Backoff::from_millis(500, 5000).within(patience);
        while bmcs.noted(&bmc, bmc.power().await)? == Power::On && backoff.wait().await {}
        if self.look().await?.0.first_seen.is_some() {
            return Ok(());
        }

        let boot_mode = Some(if is_uefi { BootMode::Uefi } else { BootMode::Bios });
        self.boot_from_network(&bmcs.of(&BootSettings { boot_mode, ..self.record.boot.clone() })?.unwrap_or(bmc))
            .await?;
        (self.since, self.power_checked) = (Instant::now(), Instant::now());
        self.change(|record| record.attempt.begun_at = Some(Timestamp::now()))?;
        self.update_service().await
    }

    fn require_consent_to_installer(&self) -> Result<(), ProviderError> {
        let name = &self.record.name;
        if self.metal.is_permitted(name, |kind| *kind == BootChangeKind::Overwrite(None)) {
            return Ok(());
        }
        Err(failed("its installer may erase any of its disks".to_owned())
            .hint(format!("run `muster up --allow-destroy={name}`")))
    }

    async fn hold_order(&self) -> Result<(), ProviderError> {
        let server = services::required_server(self.metal, &self.record).await?;
        Box::pin(consent::use_this_program(self.metal, &server)).await?;
        let held = Some((server, self.record.attempt.id.clone()));
        if *self.held.borrow() != held {
            self.held.send_replace(held);
        }
        Ok(())
    }

    /// The order of an earlier run counts again only if this run's plan allows the same.
    async fn resume_order(&mut self) -> Result<(), ProviderError> {
        match self.record.hardware.as_ref().filter(|_| self.record.mode == Mode::Disk) {
            Some(hardware) if Some(self.choose_disk(hardware)?.id) != self.record.disk => {
                return self.change(|record| record.attempt = Attempt::new());
            }
            Some(_) => {}
            None => self.require_consent_to_installer()?,
        }
        self.hold_order().await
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
        if own.is_withdrawn && self.held.borrow().is_none() {
            return self.resume_order().await.map(|()| false);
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
        self.record.network.iter().try_for_each(|network| network.require_cards(&facts.hardware, self.record.mac))?;
        let disk = (self.record.mode == Mode::Disk).then(|| self.choose_disk(&facts.hardware)).transpose()?;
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
        if disk.is_some() {
            self.hold_order().await?;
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
        self.console.shows_key(&facts.key, self.record.mac).await
    }

    fn choose_disk(&self, hardware: &Hardware) -> Result<DiskOrder, ProviderError> {
        let (name, mac) = (&self.record.name, self.record.mac);
        let disk = hardware.choose(self.record.boot.disk.as_deref()).map_err(|problem| {
            failed(problem).hint(format!("name the disk by its serial number or WWN, as in `{{ mac: \"{mac}\", disk: SERIAL }}`, and run `muster up` again"))
        })?;
        let (id, is_it) = (hardware.id_of(disk), |id: &str| hardware.choose(Some(id)) == Ok(disk));
        let is_allowed = |kind: &BootChangeKind| matches!(kind, BootChangeKind::Overwrite(Some(id)) if is_it(id));
        let is_planned = |kind: &BootChangeKind| is_allowed(kind) || *kind == BootChangeKind::InstallOn(id.to_owned());
        if let Some(rule) = self.record.boot.disk.as_deref().and_then(rule)
            && !self.metal.is_permitted(name, is_planned)
        {
            return Err(failed(format!("it waits, since no plan has shown its {rule} disk yet: {disk}"))
                .hint("run `muster up` again"));
        }
        let is_own = disk.mark == Marks::of(&self.record.token).unfinished;
        if disk.content.is_empty() || is_own || self.metal.is_permitted(name, is_allowed) {
            return Ok(DiskOrder { id: id.to_owned(), content: disk.content.clone() });
        }
        let hint = if disk.mark.is_empty() {
            ""
        } else {
            "Muster has installed it; if its cluster's state was lost, restore a backup, or run `muster down` and `muster state adopt --file FILE`. "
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
