//! Stops, starts, reboots and releases machines: through the agent if it answers, otherwise through the BMC. Nothing is erased.

use std::time::Duration;

use muster_bmc::{BootDevice, Off, Power};
use muster_netboot::Stage;
use muster_provider::ProviderError;
use muster_stdx::{Backoff, chain};
use muster_types::Timestamp;

use crate::boot::{console, services};
use crate::file::definition::Mode;
use crate::messages::KEY_VARIABLE;
use crate::metal::Metal;
use crate::network::has_agent;
use crate::observe;
use crate::record::{Attempt, Progress, Record};

/// Databases may need this long to stop.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_mins(5);
/// The command runs after the agent has answered.
const LATER: &str = "systemd-run --quiet --on-active=1 --timer-property=AccuracySec=100ms";
/// Of the agent: without them, it does not start again.
const IDENTITY: &str = "identity.json gossip.json bootstrap.json boot";

/// The machine is told to boot when its boot is next awaited.
pub(crate) async fn start(metal: &Metal, record: &Record) -> Result<(), ProviderError> {
    let status = observe::status(metal, record).await.and_then(Result::ok);
    let own = status.as_ref().and_then(|status| observe::own_status(status, record));
    let is_installed = record.mode != Mode::Diskless && own.is_some_and(|own| own.is_installed);
    let is_on = observe::observe(metal, record).await.state != muster_provider::MachineState::Stopped;
    let is_waiting = own.is_some_and(|own| own.stage == Some(Stage::WaitingForOrder) && own.second_boot_id.is_none());
    if is_on && (is_waiting || record.progress == Progress::Ready && has_agent(record.address).await) {
        return metal.records.update(&record.id(), |record| record.is_stopped = false).map(drop);
    }
    let changed = metal.records.update(&record.id(), |record| {
        (record.attempt, record.is_stopped) = (Attempt::new(), false);
        if is_installed {
            record.progress = record.progress.max(Progress::Installed);
        }
    });
    changed.map(drop)
}

pub(crate) async fn reboot(metal: &Metal, record: &Record) -> Result<(), ProviderError> {
    let (bmc, program) = (metal.bmcs.of(&record.boot), metal.served_program().await?);
    let is_reachable = has_agent(record.address).await;
    if !is_reachable && bmc.as_ref().is_ok_and(Option::is_none) {
        return Err(ProviderError::permanent("reboot", "its agent does not answer, and it has no BMC")
            .hint("restart it by hand"));
    }
    if !is_reachable && record.boots_from_network() {
        return metal
            .records
            .update(&record.id(), |record| (record.attempt, record.is_stopped) = (Attempt::new(), false))
            .map(drop);
    }
    let attempt = Attempt { begun_at: Some(Timestamp::now()), ..Attempt::new() };
    let before = record;
    let record = &metal.records.update(&record.id(), |record| {
        (record.attempt, record.program, record.is_stopped) = (attempt, program, false);
    })?;
    if record.is_served() {
        // A diskless machine that cannot boot is better left running.
        let updated = async { services::update(metal, &services::required_server(metal, record).await?).await };
        if let Err(error) = updated.await {
            metal.records.put(before)?;
            return Err(error);
        }
        if let Ok(Some(bmc)) = &bmc
            && let Err(error) = bmc.boot_once(BootDevice::Network).await
        {
            metal.warn(&record.name, &format!("it boots by the order of its firmware: {}", chain(&error)));
        }
    }
    if is_reachable
        && metal.run_on(record, &format!("{LATER} systemctl reboot")).await.is_ok()
        && wait_until_silent(record).await
    {
        return Ok(());
    }
    let no_bmc =
        || ProviderError::permanent("reboot", "it does not shut down, and has no BMC").hint("restart it by hand");
    let bmc = bmc?.ok_or_else(no_bmc)?;
    let reset = if record.boots_from_network() { bmc.boot_from(BootDevice::Network).await } else { bmc.reset().await };
    metal.bmcs.noted(&bmc, reset)
}

pub(crate) async fn stop(metal: &Metal, record: &Record) -> Result<(), ProviderError> {
    let stopped = &metal.records.update(&record.id(), |record| record.is_stopped = true)?;
    // Its head must not turn it on again.
    if stopped.boot.power_from_head
        && let Some(Err(error)) = update_service(metal, stopped).await
    {
        metal.warn(&record.name, &format!("its head may turn it on again: {}", error.message));
    }
    let result = power_off(metal, stopped, "").await;
    if result.is_err() {
        metal.records.put(record)?;
    }
    result
}

async fn update_service(metal: &Metal, record: &Record) -> Option<Result<(), ProviderError>> {
    let server = services::server_of(metal, record.boot.boot_from.as_deref()).await.ok()??;
    Some(services::update(metal, &server).await)
}

/// `first`: commands for its agent to run before.
async fn power_off(metal: &Metal, record: &Record, first: &str) -> Result<(), ProviderError> {
    if record.progress == Progress::Claimed {
        return Ok(());
    }
    let is_told = has_agent(record.address).await
        && metal.run_on(record, &format!("{first}{LATER} systemctl poweroff")).await.is_ok();
    if !first.is_empty() && !is_told && record.progress == Progress::Ready && record.mode != Mode::Diskless {
        metal.warn(&record.name, "its agent did not answer, so its disk still has the node's identity");
    }
    let by_bmc = async {
        let Some(bmc) = metal.bmcs.of(&record.boot)? else { return Ok(false) };
        // The first stage and firmware ignore the power button, and have nothing to save.
        if record.progress >= Progress::Installed && (is_told || record.mode != Mode::Diskless) {
            if !is_told {
                metal.bmcs.noted(&bmc, bmc.power_off(Off::Soft).await)?;
            }
            let mut backoff = Backoff::from_millis(1000, 5000).within(SHUTDOWN_TIMEOUT);
            while metal.bmcs.noted(&bmc, bmc.power().await)? == Power::On && backoff.wait().await {}
        }
        metal.bmcs.noted(&bmc, bmc.power_off(Off::Forced).await).map(|()| true)
    };
    match by_bmc.await {
        Ok(true) => Ok(()),
        _ if is_told && wait_until_silent(record).await => Ok(()),
        Ok(false) if record.is_stopped && !has_agent(record.address).await => Ok(()),
        Ok(false) => Err(ProviderError::permanent("stop", "its agent does not answer, and it has no BMC")
            .hint("turn it off by hand")),
        Err(error) => Err(error),
    }
}

async fn wait_until_silent(record: &Record) -> bool {
    let mut backoff = Backoff::from_millis(200, 1000).within(SHUTDOWN_TIMEOUT);
    while has_agent(record.address).await {
        if !backoff.wait().await {
            return false;
        }
    }
    true
}

/// Removes the node's identity and turns the machine off. A machine that is broken must not keep its node from being removed.
pub(crate) async fn release(metal: &Metal, record: &Record) -> Result<(), ProviderError> {
    let forget = match record.mode {
        Mode::Diskless => format!("systemctl stop muster-state; rm -f {KEY_VARIABLE}; "),
        Mode::Disk | Mode::Installer => {
            format!("systemctl --quiet disable muster-agent; (cd /var/lib/muster && rm -rf {IDENTITY}); sync; ")
        }
    };
    if let Err(error) = power_off(metal, record, &forget).await {
        metal.warn(&record.name, &format!("{} may still be running: {}", record.mac, error.message));
    }
    if record.mode != Mode::Diskless && record.progress >= Progress::Installed {
        let disk = record.disk.as_ref().map(|disk| format!(" {disk}")).unwrap_or_default();
        metal.warn(
            &record.name,
            &format!("the disk{disk} of {} keeps its system and its data, also secrets in its files", record.mac),
        );
    }
    record.boot.bmc.iter().try_for_each(|bmc| metal.bmcs.forget(bmc))?;
    services::forget_head(metal, &record.name)?;
    metal.records.remove(record.mac)?;
    fs_err::remove_file(console::file(metal, record.mac)).ok();
    // Its head may be leaving, too. Otherwise the end of the run repeats this, and reports a failure.
    if record.is_served() {
        update_service(metal, record).await;
    }
    metal.keep_images()
}
