//! Keeps updates away from a package. A hold that the host had stays when the step leaves.

use async_trait::async_trait;
use muster_cloudinit::PackageHold;
use serde::Deserialize;

use super::database::STATUS;
use super::{apt, dnf, run_quietly, uses_rpm};
use crate::apply::journal::StepDetails;
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation, unless};
use crate::apply::steps::undo::{Assessment, Ledger};
use crate::apply::steps::{Applied, Context, Machine, StepError, files};

/// Of dnf's plug-in `versionlock`, with lines such as `nginx-1:1.20.1-14.el9.*`.
const VERSION_LOCKS: &str = "/etc/dnf/plugins/versionlock.list";
/// The file that has taken its place in dnf 5; see dnf5-versionlock(8).
const VERSION_LOCKS_5: &str = "/etc/dnf/versionlock.toml";

#[derive(Deserialize)]
struct VersionLocks {
    #[serde(default)]
    packages: Vec<VersionLock>,
}

#[derive(Deserialize)]
struct VersionLock {
    name: String,
    #[serde(default)]
    conditions: Vec<LockCondition>,
}

#[derive(Deserialize)]
struct LockCondition {
    key: String,
    comparator: String,
}

#[async_trait]
impl Applies for PackageHold {
    fn observe(&self, machine: &Machine, _: Option<&StepDetails>) -> Observation {
        let database = if uses_rpm(machine) { VERSION_LOCKS } else { STATUS };
        Ok(unless(
            is_held(machine, &self.name)?,
            database,
            format!("the package {} is held at version {}", self.name, self.version),
        ))
    }

    fn forecast(&self, _: &Machine) -> Forecast {
        Forecast::default()
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        let machine = context.machine;
        let ledger = Ledger::on(machine);
        let was_held = is_held(machine, &self.name)?;
        if ledger.record::<bool>(&key(&self.name))?.is_none() {
            ledger.put_record(&key(&self.name), &was_held)?;
        }
        if !was_held {
            if uses_rpm(machine) && run_quietly(machine, "dnf", &["versionlock", "list"]).await.is_err() {
                dnf::run(context, "holds", &["install", "dnf-command(versionlock)"]).await?;
            }
            set(machine, &self.name).await?;
        }
        Ok(Applied::changed(!was_held))
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: [
                "packages: [app=1], steps: [{kind: holds, name: app, version: 1}]",
                "packages: [app=2], steps: [{kind: holds, name: app, version: 2}]",
            ],
            setup: "stand_in apt-get; mkdir -p var/lib/dpkg; ln -s apt-get bin/apt-mark",
            existing: "bin/apt-get install app=3; bin/apt-mark hold app",
            by_hand: "bin/apt-mark unhold app",
            probe: "cut -d ' ' -f 2 var/lib/dpkg/status",
            shows: ["app hold 1", "app hold 2"],
            kept: &["package:app"],
        }
    }
}

pub(super) fn is_held(machine: &Machine, name: &str) -> Result<bool, StepError> {
    if !uses_rpm(machine) {
        return Ok(apt::find(machine, name)?.is_some_and(|entry| entry.is_held));
    }
    let locks = files::read(&machine.inside(VERSION_LOCKS))?.unwrap_or_default();
    if String::from_utf8_lossy(&locks).lines().any(|line| line.rsplitn(3, '-').nth(2) == Some(name)) {
        return Ok(true);
    }

    let path = machine.inside(VERSION_LOCKS_5);
    let locks: VersionLocks = toml::from_slice(&files::read(&path)?.unwrap_or_default())
        .map_err(|error| StepError::read(&path)(std::io::Error::other(error)))?;
    // Other entries only exclude some versions.
    let is_exact = |condition: &LockCondition| condition.key == "evr" && condition.comparator == "=";
    Ok(locks.packages.iter().any(|lock| lock.name == name && lock.conditions.iter().any(is_exact)))
}

pub(super) async fn set(machine: &Machine, name: &str) -> Result<(), StepError> {
    if uses_rpm(machine) {
        run_quietly(machine, "dnf", &["versionlock", "add", name]).await
    } else {
        run_quietly(machine, "apt-mark", &["hold", name]).await
    }
}

pub(in crate::apply) async fn release(machine: &Machine, name: &str) -> Result<(), StepError> {
    if uses_rpm(machine) {
        run_quietly(machine, "dnf", &["versionlock", "delete", name]).await
    } else {
        run_quietly(machine, "apt-mark", &["unhold", name]).await
    }
}

pub(in crate::apply) fn assess(machine: &Machine, name: &str) -> Result<Assessment, StepError> {
    let is_own = Ledger::on(machine).record(&key(name))? == Some(false) && is_held(machine, name)?;
    Ok(if is_own { Assessment::Undo("the package gets updates again") } else { Assessment::Gone })
}

/// The record says whether the host had the hold.
pub(in crate::apply) fn key(name: &str) -> String {
    format!("hold {name}")
}
