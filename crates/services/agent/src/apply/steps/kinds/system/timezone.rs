//! Sets the time zone.

use std::io;
use std::path::Path;

use async_trait::async_trait;
use muster_cloudinit::Timezone;

use super::read;
use crate::apply::journal::StepDetails;
use crate::apply::steps::files::{Access, Ids, make_folders, resolve};
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::software::packages;
use crate::apply::steps::kinds::{Applies, Forecast, Observation, unless};
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::{Applied, Context, Machine, StepError, files};

const ZONES: &str = "/usr/share/zoneinfo";

#[async_trait]
impl Applies for Timezone {
    fn observe(&self, machine: &Machine, _: Option<&StepDetails>) -> Observation {
        let link = fs_err::read_link(machine.inside("/etc/localtime")).unwrap_or_default();
        let link = link.to_string_lossy();
        let old = link.rsplit("zoneinfo/").next().unwrap_or_default();
        let text = format!("the time zone changes from '{old}' to '{}'", self.0);
        Ok(unless(timezone_holds(machine, &self.0)?, "/etc/localtime", text))
    }

    fn forecast(&self, machine: &Machine) -> Forecast {
        Forecast::of_checks([zone_file(machine, &self.0).map(drop)])
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        timezone(context.machine, &self.0).map(Applied::changed)
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: ["timezone: CET", "timezone: EST"],
            setup: "mkdir -p usr/share/zoneinfo; cd usr/share/zoneinfo; touch CET EST",
            existing: "ln -s /usr/share/zoneinfo/UTC etc/localtime; echo UTC > etc/timezone",
            by_hand: "echo UTC > etc/timezone",
            probe: "cat etc/timezone; readlink etc/localtime",
            shows: ["CET /usr/share/zoneinfo/CET", "EST /usr/share/zoneinfo/EST"],
            kept: &[],
        }
    }
}

fn zone_file(machine: &Machine, zone: &str) -> Result<String, StepError> {
    let path = format!("{ZONES}/{zone}");
    if machine.inside(&path).is_file() { Ok(path) } else { Err(StepError::Zone { zone: zone.to_owned() }) }
}

fn timezone(machine: &Machine, zone: &str) -> Result<bool, StepError> {
    let target = zone_file(machine, zone)?;
    let mut changed = has_zone_file(machine)
        && files::put(machine, &resolve(machine, "/etc/timezone")?, format!("{zone}\n").as_bytes(), Access::public())?;
    let link = machine.inside("/etc/localtime");
    if !is_link_to(&link, &target) {
        make_folders(machine, &link, Ids::own())?;
        Ledger::on(machine).record_link(&link, Path::new(&target))?;
        let making = link.with_file_name(".localtime.muster-new");
        match fs_err::remove_file(&making) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(StepError::write(&making)(error)),
            _ => {}
        }
        fs_err::os::unix::fs::symlink(&target, &making).map_err(StepError::write(&making))?;
        fs_err::rename(&making, &link).map_err(StepError::write(&link))?;
        changed = true;
    }
    Ok(changed)
}

fn timezone_holds(machine: &Machine, zone: &str) -> Result<bool, StepError> {
    let written = read(&resolve(machine, "/etc/timezone")?)?.is_some_and(|text| text.trim_end() == zone);
    Ok((written || !has_zone_file(machine))
        && is_link_to(&machine.inside("/etc/localtime"), &format!("{ZONES}/{zone}")))
}

/// Red Hat's systems have only the link.
fn has_zone_file(machine: &Machine) -> bool {
    machine.inside("/etc/timezone").exists() || !packages::uses_rpm(machine)
}

fn is_link_to(link: &Path, target: &str) -> bool {
    std::fs::read_link(link).is_ok_and(|found| found == Path::new(target))
}
