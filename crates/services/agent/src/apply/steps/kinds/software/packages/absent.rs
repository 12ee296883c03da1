//! Removes a package without its settings and data, and installs it again when the step leaves.

use std::path::Path;

use async_trait::async_trait;
use muster_api::Notice;
use muster_cloudinit::kinds::software::simulation::{self, Consequence};
use muster_cloudinit::{AbsentPackage, Item};

use super::{apt, dnf, installed_version, run_quietly, uses_rpm};
use crate::apply::journal::StepDetails;
use crate::apply::shell::SHELL;
use crate::apply::steps::context::blocking;
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation, unless};
use crate::apply::steps::undo::{Assessment, Ledger, Undoer};
use crate::apply::steps::{Applied, Context, Machine, StepError};
use crate::apply::subprocess;

/// Without these, the owner could not reach an existing host.
const FOR_LOGIN: [&str; 4] = ["openssh-server", "sudo", "sudo-rs", "systemd"];

#[async_trait]
impl Applies for AbsentPackage {
    fn observe(&self, machine: &Machine, _: Option<&StepDetails>) -> Observation {
        Ok(unless(
            installed_version(machine, &self.name)?.is_none(),
            super::database::path(machine),
            format!("the package {} is removed", self.name),
        ))
    }

    fn forecast(&self, machine: &Machine) -> Forecast {
        let notice = |found: Consequence| {
            Notice::new(Item::Package(found.package).to_string(), found.effect)
                .interrupting_if(true)
                .removal_if(found.is_removal)
        };
        match consequences(machine, self) {
            Ok(all) => Forecast { obstacles: Vec::new(), notices: all.into_iter().map(notice).collect() },
            Err(error) => Forecast::of_checks([Err(error)]),
        }
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        let machine = context.machine;
        let (own, step) = (machine.clone(), self.clone());
        let leaving = blocking(move || consequences(&own, &step)).await?;
        let names: Vec<String> = leaving.into_iter().map(|found| found.package).collect();
        let is_planned = |name: &String| *name == self.name || (context.is_approved)(&Item::Package(name.clone()));
        if Ledger::of(machine).is_some() && !names.iter().all(is_planned) {
            return Err(StepError::UnplannedRemoval { packages: names.join(", ") });
        }
        if Ledger::on(machine).record::<Vec<String>>(&key(&self.name))?.is_none() {
            Ledger::on(machine).put_record(&key(&self.name), &names)?;
        }
        if names.is_empty() {
            return Ok(Applied::default());
        }

        if uses_rpm(machine) {
            dnf::run(context, &self.name, &["remove", &self.name]).await?;
        } else {
            apt::run(context, &self.name, &["remove", &self.name]).await?;
        }
        Ok(Applied::changed(true))
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: ["steps: [{kind: absent_packages, name: other}]", "steps: [{kind: absent_packages, name: app}]"],
            setup: "stand_in apt-get; mkdir -p var/lib/dpkg; bin/apt-get install app",
            existing: "",
            by_hand: "bin/apt-get install app",
            probe: "head -n 1 var/lib/dpkg/status",
            shows: ["Package: app", ""],
            kept: &[],
        }
    }
}

fn consequences(machine: &Machine, step: &AbsentPackage) -> Result<Vec<Consequence>, StepError> {
    if installed_version(machine, &step.name)?.is_none() {
        return Ok(Vec::new());
    }
    let command = subprocess::command(Path::new(SHELL), &["-c", &simulation::removal_script(&step.name)]);
    let output = if machine.is_live() { subprocess::output_of(command)? } else { String::new() };
    let all = simulation::parse_removal(&step.name, if output.is_empty() { &step.name } else { &output });

    let is_needed = |name: &&String| {
        step.declared.contains(*name) || Ledger::of(machine).is_some() && FOR_LOGIN.contains(&name.as_str())
    };
    match all.iter().map(|found| &found.package).find(is_needed) {
        Some(needed) => Err(StepError::NeededPackage { name: needed.clone() }),
        None => Ok(all),
    }
}

/// The packages that the step has found at first, and that are still missing.
fn removed(undoer: &Undoer<'_>, name: &str) -> Result<Vec<String>, StepError> {
    let wanted = muster_cloudinit::items(undoer.wanted);
    let mut missing = Vec::new();
    for name in Ledger::on(undoer.machine).record::<Vec<String>>(&key(name))?.unwrap_or_default() {
        if installed_version(undoer.machine, &name)?.is_none() && !wanted.contains(&Item::AbsentPackage(name.clone())) {
            missing.push(name);
        }
    }
    Ok(missing)
}

pub(in crate::apply) fn assess(undoer: &Undoer<'_>, name: &str) -> Result<Assessment, StepError> {
    Ok(if removed(undoer, name)?.is_empty() { Assessment::Gone } else { Assessment::Undo("it is installed again") })
}

pub(in crate::apply) async fn undo(undoer: &Undoer<'_>, name: &str) -> Result<Option<&'static str>, StepError> {
    let machine = undoer.machine;
    let names = removed(undoer, name)?;
    let mut arguments = vec!["install"];
    if !uses_rpm(machine) {
        // The present lists may do.
        run_quietly(machine, "apt-get", &["update"]).await.ok();
        arguments.push("--no-remove");
    }
    arguments.extend(names.iter().map(String::as_str));
    let installed = run_quietly(machine, if uses_rpm(machine) { "dnf" } else { "apt-get" }, &arguments).await;
    Ok(installed.is_err().then_some("the package manager cannot install it again"))
}

pub(in crate::apply) fn key(name: &str) -> String {
    format!("absent package {name}")
}
