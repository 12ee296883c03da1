//! Installs a downloaded package, with what it needs from the repositories.

use std::path::Path;

use async_trait::async_trait;
use muster_api::Notice;
use muster_cloudinit::Item;
use muster_cloudinit::PackageFile;
use serde::{Deserialize, Serialize};

use super::{apt, conflicts, dnf, installed_version, uses_rpm};
use crate::apply::journal::StepDetails;
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::software::source;
use crate::apply::steps::kinds::{Applies, Forecast, Observation, unless};
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::{Applied, Context, Machine, StepError, files};
use crate::apply::subprocess;

/// What the file contains. Later versions must be able to read it.
#[derive(Serialize, Deserialize)]
struct Record {
    sha256: String,
    package: String,
    version: String,
}

#[async_trait]
impl Applies for PackageFile {
    fn observe(&self, machine: &Machine, _: Option<&StepDetails>) -> Observation {
        Ok(unless(holds(machine, self)?, super::database::path(machine), format!("gets the package {}", self.source)))
    }

    fn forecast(&self, machine: &Machine) -> Forecast {
        let known = Ledger::on(machine).record::<Record>(&content_key(self.source.digits())).ok().flatten();
        let downgrade = known.and_then(|known| known.downgrade(machine));
        Forecast {
            obstacles: Vec::new(),
            notices: conflicts::notices(machine, &conflicts_key(self)).into_iter().chain(downgrade).collect(),
        }
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        let machine = context.machine;
        if holds(machine, self)? {
            return Ok(Applied::default());
        }
        let download = source::fetch(&self.source, context).await?;
        let record = Record::of(machine, self, download.path())?;
        record.refuse_unplanned_downgrade(context)?;
        Ledger::on(machine).put_record(&key(&self.name), &record)?;
        if !holds(machine, self)? {
            // Package managers know a file by its ending.
            let folder = context.scratch.join("package");
            let file = folder.join(if uses_rpm(machine) { "download.rpm" } else { "download.deb" });
            files::remove_tree(&folder)?;
            fs_err::create_dir(&folder)
                .and_then(|()| fs_err::hard_link(download.path(), &file))
                .map_err(StepError::write(&file))?;
            let installed = install(self, file.to_string_lossy().into_owned(), context).await;
            files::remove_tree(&folder).and(installed)?;
        }
        download.keep()?;
        Ok(Applied::changed(true))
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: [
                "steps: [{kind: package_files, name: app.deb, url: 'file://$PWD/1', sha256: $(sha256sum < 1 | cut -c-64)}]",
                "steps: [{kind: package_files, name: app.deb, url: 'file://$PWD/2', sha256: $(sha256sum < 2 | cut -c-64)}]",
            ],
            setup: "stand_in apt-get; mkdir -p var/lib/dpkg; ln -s apt-get bin/dpkg-deb; printf app=1 > 1; printf app=2 > 2",
            existing: "bin/apt-get install app=3",
            by_hand: "bin/apt-get remove app",
            probe: "grep Version var/lib/dpkg/status",
            shows: ["Version: 1", "Version: 2"],
            kept: &["package_file:app.deb"],
        }
    }
}

impl Record {
    fn of(machine: &Machine, step: &PackageFile, file: &Path) -> Result<Self, StepError> {
        let (name, arguments) = if uses_rpm(machine) {
            ("rpm", ["-qp", "--queryformat=%{NAME}=%{EVR}"])
        } else {
            ("dpkg-deb", ["--show", "--showformat=${Package}=${Version}"])
        };
        let program = machine.find(name).ok_or_else(|| StepError::NoPackageManager { packages: step.name.clone() })?;
        let mut command = subprocess::command(&program, &arguments);
        command.arg(file);
        let output = subprocess::output_of(command)?;
        let (package, version) = output.split_once('=').unwrap_or_default();
        Ok(Self { sha256: step.source.digits().to_owned(), package: package.to_owned(), version: version.to_owned() })
    }

    fn downgrade(&self, machine: &Machine) -> Option<Notice> {
        let installed = installed_version(machine, &self.package).ok()??;
        let effect = format!("it is downgraded from {installed} to {}", self.version);
        super::database::is_higher_version(machine, &installed, &self.version)
            .ok()?
            .then(|| Notice::new(Item::Package(self.package.clone()).to_string(), effect).interrupting_if(true))
    }

    /// A plan knows the version of a file only after the node has fetched it once. Until then, only a version that has come from
    /// another such file may go down.
    fn refuse_unplanned_downgrade(&self, context: &Context<'_>) -> Result<(), StepError> {
        let (machine, ledger) = (context.machine, Ledger::on(context.machine));
        let last_key = format!("last package file of {}", self.package);
        let is_own = ledger.record::<Self>(&last_key)?.map_or(Ok(false), |last| last.is_installed(machine))?;
        ledger.put_record(&content_key(&self.sha256), self)?;
        if !is_own && !(context.is_approved)(&Item::Package(self.package.clone())) && self.downgrade(machine).is_some()
        {
            return Err(StepError::UnplannedDowngrade { package: self.package.clone() });
        }
        ledger.put_record(&last_key, self)
    }

    fn is_installed(&self, machine: &Machine) -> Result<bool, StepError> {
        Ok(installed_version(machine, &self.package)?.as_ref() == Some(&self.version))
    }
}

fn holds(machine: &Machine, step: &PackageFile) -> Result<bool, StepError> {
    let record = Ledger::on(machine).record::<Record>(&key(&step.name))?;
    record
        .filter(|record| record.sha256 == step.source.digits())
        .map_or(Ok(false), |record| record.is_installed(machine))
}

async fn install(step: &PackageFile, file: String, context: &mut Context<'_>) -> Result<(), StepError> {
    if uses_rpm(context.machine) {
        return dnf::run(context, &step.name, &["install", "--setopt=*.skip_if_unavailable=True", &file]).await;
    }
    // A package that needs no others also installs without the servers.
    apt::run(context, &step.name, &["update"]).await.ok();
    let names = [file];
    conflicts::refuse_unplanned(&conflicts_key(step), &names, context).await?;
    apt::install(&names, context).await
}

pub(in crate::apply) fn is_installed(machine: &Machine, name: &str) -> Result<bool, StepError> {
    Ledger::on(machine).record::<Record>(&key(name))?.map_or(Ok(false), |record| record.is_installed(machine))
}

fn content_key(sha256: &str) -> String {
    format!("content of package file {sha256}")
}

fn conflicts_key(step: &PackageFile) -> String {
    format!("conflicts of {}", step.source.digits())
}

fn key(name: &str) -> String {
    format!("package file {name}")
}
