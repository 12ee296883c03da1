//! Stops, starts, reboots and releases machines: through the agent if it answers, otherwise through the BMC. Nothing is erased.

use std::time::Duration;

use muster_bmc::{Bmc, BootDevice, Off, Power};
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
    let record = &with_finished_installation(metal, record).await?;
    let own = observe::last_seen(metal, record).await;
    let is_on = observe::observe(metal, record).await.state != muster_provider::MachineState::Stopped;
    let is_waiting = own.is_some_and(|own| own.stage == Some(Stage::WaitingForOrder) && own.second_boot_id.is_none());
    if is_on && (is_waiting || record.progress == Progress::Ready && has_agent(record.address).await) {
        return metal.records.update(&record.id(), |record| record.is_stopped = false).map(drop);
    }
    metal.records.update(&record.id(), |record| (record.attempt, record.is_stopped) = (Attempt::new(), false)).map(drop)
}

/// Comes before each new attempt, since the boot service remembers an installation only for the current one.
async fn with_finished_installation(metal: &Metal, record: &Record) -> Result<Record, ProviderError> {
    if !observe::has_finished(metal, record).await {
        return Ok(record.clone());
    }
    metal.records.update(&record.id(), |record| (record.progress, record.installer) = (Progress::Installed, None))
}

pub(crate) async fn reboot(metal: &Metal, record: &Record) -> Result<(), ProviderError> {
    let record = &with_finished_installation(metal, record).await?;
    if record.is_unfinished() {
        return Err(ProviderError::permanent("reboot", "it has not had its system yet").hint("run `muster up`"));
    }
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
            && record.boots_from_network()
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
    let reset = if record.boots_from_network() {
        bmc.boot_from(BootDevice::Network).await.map(drop)
    } else {
        bmc.reset().await
    };
    metal.bmcs.noted(&bmc, reset)
}

pub(crate) async fn stop(metal: &Metal, record: &Record) -> Result<(), ProviderError> {
    let record = &with_finished_installation(metal, record).await?;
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
    if record.is_unfinished() {
        return end_first_boot(metal, record).await;
    }
    let is_told = has_agent(record.address).await
        && metal.run_on(record, &format!("{first}{LATER} systemctl poweroff")).await.is_ok();
    if !first.is_empty() && !is_told && record.progress == Progress::Ready && record.mode != Mode::Diskless {
        metal.leave(&record.name, "its agent did not answer, so its disk still has the node's identity");
    }
    let by_bmc = async {
        let Some(bmc) = metal.bmcs.of(&record.boot)? else { return Ok(None) };
        shut_down(metal, record, &bmc, is_told).await.map(Some)
    };
    match by_bmc.await {
        Ok(Some(Power::Off)) => Ok(()),
        Ok(Some(Power::On)) => {
            Err(ProviderError::permanent("stop", "it has shut down, but its BMC still reports that the power is on")
                .hint("check that `bmc` belongs to this machine; the same command then cuts its power"))
        }
        _ if is_told && wait_until_silent(record).await => Ok(()),
        Ok(None) if record.is_stopped && !has_agent(record.address).await => Ok(()),
        Ok(None) => Err(ProviderError::permanent("stop", "its agent does not answer, and it has no BMC")
            .hint("turn it off by hand")),
        Err(error) => Err(error),
    }
}

/// The power stays on only if the agent has taken the order and ended: the BMC may then be that of another machine.
pub(crate) async fn shut_down(
    metal: &Metal,
    record: &Record,
    bmc: &Bmc,
    is_told: bool,
) -> Result<Power, ProviderError> {
    // A diskless machine has nothing to save.
    if is_told || record.mode != Mode::Diskless {
        if !is_told {
            metal.bmcs.noted(bmc, bmc.power_off(Off::Soft).await)?;
        }
        let mut backoff = Backoff::from_millis(1000, 5000).within(SHUTDOWN_TIMEOUT);
        loop {
            if metal.bmcs.noted(bmc, bmc.power().await)? == Power::Off {
                return Ok(Power::Off);
            }
            if !backoff.wait().await {
                break;
            }
        }
        if is_told && !has_agent(record.address).await {
            return Ok(Power::On);
        }
        metal.warn(&record.name, "it has not shut down within five minutes, so its power is cut");
    }
    metal.bmcs.noted(bmc, bmc.power_off(Off::Forced).await).map(|()| Power::Off)
}

/// Firmware and the first stage ignore the power button. Any other system on such a machine is not Muster's.
async fn end_first_boot(metal: &Metal, record: &Record) -> Result<(), ProviderError> {
    if record.progress == Progress::Claimed {
        return Ok(());
    }
    let by_hand = |reason| ProviderError::permanent("stop", reason).hint("turn it off by hand");
    let bmc = metal.bmcs.of(&record.boot)?.ok_or_else(|| by_hand("it has no agent yet, and no BMC"))?;
    if metal.bmcs.noted(&bmc, bmc.power().await)? == Power::Off {
        return Ok(());
    }
    if !observe::is_in_network_boot(metal, record).await {
        return Err(by_hand("it may run a system that is not Muster's, so its power stays on"));
    }
    metal.bmcs.noted(&bmc, bmc.power_off(Off::Forced).await)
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
    let record = &with_finished_installation(metal, record).await?;
    let forget = match record.mode {
        Mode::Diskless => format!("systemctl stop muster-state; rm -f {KEY_VARIABLE}; "),
        Mode::Disk | Mode::Installer => {
            format!("systemctl --quiet disable muster-agent; (cd /var/lib/muster && rm -rf {IDENTITY}); sync; ")
        }
    };
    if let Err(error) = power_off(metal, record, &forget).await {
        metal.leave(&record.name, &format!("{} may still be running: {}", record.mac, error.message));
    }
    if record.mode != Mode::Diskless && record.progress >= Progress::Installed {
        let disk = record.disk.as_ref().map(|disk| format!(" {disk}")).unwrap_or_default();
        metal.leave(
            &record.name,
            &format!("the disk{disk} of {} keeps its system and its data, also secrets in its files", record.mac),
        );
    }
    record.boot.bmc.iter().try_for_each(|bmc| metal.bmcs.forget(bmc))?;
    services::forget_head(metal, &record.name)?;
    metal.records.remove(record.first_mac())?;
    fs_err::remove_file(console::file(metal, record.mac)).ok();
    // Its head may be leaving, too. Otherwise the end of the run repeats this, and reports a failure.
    if record.is_served() {
        update_service(metal, record).await;
    }
    metal.keep_images()
}
