//! Sets the host name.

use async_trait::async_trait;
use muster_cloudinit::Hostname;
use muster_types::host_facts::HostFacts as _;

use super::read;
use crate::apply::journal::StepDetails;
use crate::apply::steps::files::{Access, resolve};
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation, unless};
use crate::apply::steps::{Applied, Context, Machine, StepError, files};

#[async_trait]
impl Applies for Hostname {
    fn observe(&self, machine: &Machine, _: Option<&StepDetails>) -> Observation {
        let old = machine.facts().host_name().unwrap_or_default();
        let text = if old == self.name {
            "is written".to_owned()
        } else {
            format!("the host name changes from {old} to {}", self.name)
        };
        Ok(unless(hostname_holds(machine, self)?, "/etc/hostname", text))
    }

    fn forecast(&self, _: &Machine) -> Forecast {
        Forecast::default()
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        hostname(context.machine, self).map(Applied::changed)
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: ["hostname: one", "hostname: two"],
            setup: "",
            existing: "echo theirs > etc/hostname",
            by_hand: "echo edited > etc/hostname",
            probe: "cat etc/hostname",
            shows: ["one", "two"],
            kept: &["hostname"],
        }
    }
}

fn hostname(machine: &Machine, hostname: &Hostname) -> Result<bool, StepError> {
    let mut changed = false;
    if machine.is_live() && !is_named(&hostname.name) {
        nix::unistd::sethostname(&hostname.name)
            .map_err(|error| StepError::HostName { name: hostname.name.clone(), source: error.into() })?;
        changed = true;
    }
    let path = resolve(machine, "/etc/hostname")?;
    if hostname.create_file || path.exists() {
        changed |= files::put(machine, &path, format!("{}\n", hostname.name).as_bytes(), Access::public())?;
    }
    Ok(changed)
}

fn hostname_holds(machine: &Machine, hostname: &Hostname) -> Result<bool, StepError> {
    let path = resolve(machine, "/etc/hostname")?;
    let file = match read(&path)? {
        Some(text) => text.trim_end() == hostname.name,
        None => !hostname.create_file,
    };
    Ok(file && (!machine.is_live() || is_named(&hostname.name)))
}

pub(in crate::apply) fn is_named(name: &str) -> bool {
    nix::unistd::gethostname().is_ok_and(|found| found.to_str() == Some(name))
}
