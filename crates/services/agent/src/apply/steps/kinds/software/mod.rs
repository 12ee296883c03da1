//! Installs software: packages, repositories, archives and virtual environments.

mod archive;
mod download;
pub(in crate::apply) mod installed;
mod next_commit;
pub(in crate::apply) mod package_route;
pub(in crate::apply) mod packages;
mod pip;
pub(crate) mod repository;
pub(in crate::apply) mod source;
mod update;

use std::io;

use muster_cloudinit::setup::Setup;
use muster_cloudinit::{Step, StepHash, StepKind};

use crate::apply::steps::context::blocking;
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::{Context, Machine, StepError, files};
use crate::apply::{shell, subprocess};

/// Where a setup script has run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Installer {
    ImageBuilder,
    ScriptOnNode,
}

/// Starts the records of software that a script has installed, so that it is not installed again. Does nothing for a step
/// that has its records.
pub(crate) fn adopt(machine: &Machine, step: &Step, installer: Installer) -> Result<(), StepError> {
    let Some(setup) = Setup::of(step) else { return Ok(()) };
    let Some(record) = files::read(&machine.inside(&setup.record_path()))? else { return Ok(()) };
    let hash = setup.has_written(&String::from_utf8_lossy(&record)).then(|| step.hash.to_string());
    let is_of_image = installer == Installer::ImageBuilder && Ledger::of(machine).is_none() && hash.is_some();
    if let StepKind::Archive(archive) = &step.kind {
        archive::adopt(machine, archive, hash, files::read(&machine.inside(&setup.listing_path()))?.as_deref())
    } else if let StepKind::Pip(pip) = &step.kind {
        pip::adopt(machine, pip, hash, is_of_image)
    } else if let StepKind::Repository(repository) = &step.kind {
        repository::adopt(machine, repository, hash)
    } else {
        Ok(())
    }
}

/// How often the files of the step with this hash have been restored. A unit may still have the former ones open.
pub(super) fn repairs(machine: &Machine, step: &StepHash) -> u64 {
    Ledger::on(machine).record(&format!("repairs of {step}")).ok().flatten().unwrap_or_default()
}

fn count_repair(machine: &Machine, step: &StepHash) -> Result<(), StepError> {
    Ledger::on(machine).put_record(&format!("repairs of {step}"), &(repairs(machine, step) + 1))
}

/// From now on, only the agent's own records count.
fn take_over(context: &Context<'_>) -> Result<(), StepError> {
    let machine = context.machine;
    adopt(machine, context.step, Installer::ImageBuilder)?;
    let paths = Setup::of(context.step).into_iter().flat_map(|setup| [setup.record_path(), setup.listing_path()]);
    paths.into_iter().try_for_each(|path| Ledger::on(machine).discard_file(&machine.inside(&path)))
}

/// Returns the content of a small file. The URL may contain a secret, so curl gets it in a file.
async fn download(context: &mut Context<'_>, url: &str, options: &[&str]) -> Result<Vec<u8>, StepError> {
    let folder = source::temporary_folder(context.scratch)?;
    let settings = folder.path().join("curl");
    let url = url.trim().replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    shell::write_private(&settings, &format!("url = \"{url}\"\n")).map_err(StepError::write(&settings))?;

    let missing = || StepError::Program { program: "curl".to_owned(), source: io::ErrorKind::NotFound.into() };
    let program = context.machine.find("curl").ok_or_else(missing)?;
    let file = folder.path().join("file");
    let mut curl = subprocess::command(&program, &["--fail", "--silent", "--show-error", "--location", "--retry", "3"]);
    curl.arg("--config").arg(&settings).arg("--output").arg(&file).args(options);
    let proxy = package_route::proxy::Proxy::start(context.machine).await?;
    match subprocess::fill(context, proxy.serving(curl), folder.path()).await? {
        0 => Ok(files::read(&file)?.unwrap_or_default()),
        code => Err(StepError::Exit { program: "curl".to_owned(), code }),
    }
}
