//! Reboots, powers off or halts the machine at the end of a document.

use std::io;
use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use muster_cloudinit::{PowerMode, PowerState};
use nix::sys::reboot::{RebootMode, reboot};
use serde::{Deserialize, Serialize};

use crate::apply::journal::StepDetails;
use crate::apply::steps::StepError;
use crate::apply::steps::context::{Applied, Context, Machine};
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation};
use crate::apply::subprocess;
use crate::node::records::{self, Loss};

/// A scheduled reboot or shutdown. It is stored on disk, so that it also happens if the agent restarts. A reboot before its
/// time cancels it, as with a scheduled `shutdown`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::apply) struct PowerDue {
    /// The command of systemctl.
    verb: String,
    boot: String,
    /// Time since boot, which is not affected by clock changes.
    since_boot_ms: u64,
}

#[async_trait]
impl Applies for PowerState {
    fn observe(&self, _: &Machine, _: Option<&StepDetails>) -> Observation {
        Ok(Vec::new())
    }

    fn forecast(&self, _: &Machine) -> Forecast {
        Forecast::default()
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        prepare(self, context).await
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: ["power_state: {mode: reboot, message: one}", "power_state: {mode: reboot, message: two}"],
            setup: "",
            existing: "",
            by_hand: "",
            probe: "grep -rhow -e one -e two ../state/apply/logs | tail -n 1",
            shows: ["one", "two"],
            kept: &[],
        }
    }
}

/// Checks the condition. The action follows after the end of the document is recorded, see `PowerDue::act`.
async fn prepare(power: &PowerState, context: &mut Context<'_>) -> Result<Applied, StepError> {
    if let Some(condition) = &power.condition {
        let command = subprocess::command(Path::new("/bin/sh"), &["-c", condition]);
        let code = subprocess::run(context, command).await?;
        if code != 0 {
            let text = format!("the condition failed with exit code {code}: the power state is not changed");
            context.log.line(&text).map_err(StepError::Log)?;
            return Ok(Applied::default());
        }
    }
    if let Some(message) = &power.message {
        context.log.line(message).map_err(StepError::Log)?;
    }
    Ok(Applied::changed(true))
}

impl PowerDue {
    pub(in crate::apply) fn new(power: &PowerState, boot: &str) -> io::Result<Self> {
        let verb = match power.mode {
            PowerMode::Reboot => "reboot",
            PowerMode::PowerOff => "poweroff",
            PowerMode::Halt => "halt",
        };
        let at = muster_sys::clock::since_boot()? + Duration::from_secs(60 * u64::from(power.delay_minutes));
        let since_boot_ms = u64::try_from(at.as_millis()).unwrap_or(u64::MAX);
        Ok(Self { verb: verb.to_owned(), boot: boot.to_owned(), since_boot_ms })
    }

    /// The action scheduled by an earlier process of the agent in this boot; one from an earlier boot is deleted.
    pub(in crate::apply) fn read(path: &Path, boot: &str) -> Option<Self> {
        let due: Self = records::read_or_set_aside(path, Loss::Other).ok()??;
        let due = Some(due).filter(|due| due.boot == boot);
        if due.is_none() {
            fs_err::remove_file(path).ok();
        }
        due
    }

    fn left(&self) -> io::Result<Duration> {
        Ok(Duration::from_millis(self.since_boot_ms).saturating_sub(muster_sys::clock::since_boot()?))
    }

    /// Waits until the scheduled time, then uses systemd if it is running, otherwise the kernel.
    pub(in crate::apply) async fn act(self, machine: &Machine, path: &Path) -> Result<(), StepError> {
        let left = self.left().map_err(StepError::Power)?;
        if !left.is_zero() {
            records::write(path, &self).map_err(StepError::Power)?;
            tokio::time::sleep(left).await;
        }
        records::remove(path).map_err(StepError::Power)?;
        if machine.is_live() { change(machine, &self.verb) } else { Ok(()) }
    }
}

fn change(machine: &Machine, verb: &str) -> Result<(), StepError> {
    if let Some(systemctl) = machine.systemctl() {
        return Ok(systemctl.call_blocking(&[verb]).map(drop)?);
    }
    let mode = match verb {
        "poweroff" => RebootMode::RB_POWER_OFF,
        "halt" => RebootMode::RB_HALT_SYSTEM,
        _ => RebootMode::RB_AUTOBOOT,
    };
    nix::unistd::sync();
    match reboot(mode) {
        Ok(never) => match never {},
        Err(error) => Err(StepError::Power(error.into())),
    }
}
