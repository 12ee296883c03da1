//! Creates and updates a virtual environment in place, so that a failure of pip leaves the former packages working.

mod account;
mod environment;

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use account::Account;
use async_trait::async_trait;
use environment::{Distribution, distributions, skeleton};
use muster_cloudinit::Pip;

use super::installed::{Content, Installed, Name, Stage, sha256_of};
use super::package_route::proxy::Proxy;
use super::{blocking, take_over};
use crate::apply::journal::StepDetails;
use crate::apply::steps::files::resolve;
use crate::apply::steps::is_guarded_folder;
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::copy::upkeep::with_files_of_trees;
use crate::apply::steps::kinds::{Applies, Forecast, Observation, line_differences};
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::{Applied, Context, Machine, StepError, files};
use crate::apply::subprocess;

const NEEDED: &str = include_str!("needed.py");
const INSTALL: [&str; 7] =
    ["-I", "-m", "pip", "install", "--no-cache-dir", "--disable-pip-version-check", "--progress-bar=off"];

#[async_trait]
impl Applies for Pip {
    fn observe(&self, machine: &Machine, done: Option<&StepDetails>) -> Observation {
        let file = self.requirements_file();
        let found = files::read(&resolve(machine, &file.path)?)?.unwrap_or_default();
        let wanted: Vec<String> = String::from_utf8_lossy(&file.content).lines().map(str::to_owned).collect();
        let mut differences = line_differences(&file.path, "the requirement", &found, &wanted);
        if done.is_some() {
            differences.extend(Installed::read(machine, &self.item(), &self.folder)?.differences(&self.overridden)?);
        }
        Ok(differences)
    }

    fn forecast(&self, machine: &Machine) -> Forecast {
        Forecast::of_checks([check_folder(machine, self)])
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        let machine = context.machine;
        check_folder(machine, self)?;
        take_over(context)?;
        let mut installed = Installed::read(machine, &self.item(), &self.folder)?;
        let account = Account::of(machine, self)?;
        installed.manifest.user = account.uid();
        let ignored = [&self.overridden[..], &context.memo.adjusted_paths].concat();
        if installed.is_of(context.step) && installed.differences(&ignored)?.is_empty() {
            return files::apply(machine, &self.requirements_file()).map(Applied::changed);
        }

        let damaged = prepare(&mut installed, &with_files_of_trees(machine, &ignored)?)?;
        let is_repair = installed.begin(context.step)?;
        if let Err(error) = install(self, (&installed, &account), is_repair, context).await {
            record_interrupted(&mut installed)?;
            installed.write(Stage::Incomplete)?;
            return Err(error);
        }

        let needed = needed(&installed, &account).await;
        let is_needed = |package: &Distribution| needed.as_ref().is_none_or(|needed| needed.contains(&package.name));
        let staying: Vec<_> = distributions(&installed.folder).into_iter().filter(is_needed).collect();
        // pip takes a package for complete as long as it has its metadata.
        for package in staying.iter().filter(|package| damaged.contains(&package.metadata)) {
            reinstall(self, (&installed, &account), package, context).await?;
        }

        // Only recorded files are deleted: after a kill, somebody else may have installed the other packages.
        let former = std::mem::take(&mut installed.manifest.entries);
        // A repair leaves edited settings of the environment in place, and they must not count as installed.
        let settings =
            skeleton(&installed.folder).into_iter().filter(|_| is_repair).map(|path| Name::of(Path::new(&path)));
        installed.manifest.entries.extend(settings.filter_map(|name| Some((name.clone(), former.get(&name)?.clone()))));
        record(&mut installed, &staying)?;
        let new = std::mem::replace(&mut installed.manifest.entries, former);
        installed.write(Stage::Changing)?;
        installed.delete(|name, _| !new.contains_key(name)).await?;
        installed.replace_entries(new);
        installed.complete(context.step).await?;
        Ok(Applied::changed(true))
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: [
                "steps: [{kind: pip, name: /srv/env, requirements: [app==1, old==1]}]",
                "steps: [{kind: pip, name: /srv/env, requirements: [app==2]}]",
            ],
            setup: "stand_in python3",
            existing: "mkdir srv/env; echo theirs > srv/env/requirements.txt; touch srv/env/data",
            by_hand: "echo edited > srv/env/lib/python3.11/site-packages/app.py",
            probe: "cat srv/env/lib/*/*/*.py",
            shows: ["app-1 old-1", "app-2"],
            kept: &[],
        }
    }
}

/// No other user may be able to replace the programs that root runs. A user cannot change an environment of root.
fn check_folder(machine: &Machine, pip: &Pip) -> Result<(), StepError> {
    let folder = machine.inside(&pip.folder);
    if let Some(uid) = Account::of(machine, pip)?.uid() {
        let is_foreign = folder.metadata().is_ok_and(|found| found.uid() != uid);
        return if is_foreign { Err(StepError::ForeignEnvironment { path: folder }) } else { Ok(()) };
    }
    let existing = folder.ancestors().find(|above| above.exists()).unwrap_or(&folder);
    if pip.inputs.is_none() || is_guarded_folder(existing).map_err(StepError::read(existing))? {
        return Ok(());
    }
    Err(StepError::FolderOfUser { path: existing.to_owned() })
}

/// Notes what others have installed, and saves changed files, which pip would overwrite. Returns the metadata folders of
/// the packages that have changed or missing files.
fn prepare(installed: &mut Installed<'_>, ignored: &BTreeSet<String>) -> Result<BTreeSet<PathBuf>, StepError> {
    if installed.manifest.stage != Stage::Changing {
        note_others(installed);
    }

    let mut damaged = BTreeSet::new();
    for package in distributions(&installed.folder) {
        // An interrupted run may have installed another version since.
        if !installed.manifest.entries.contains_key(&Name::of(&package.metadata)) {
            continue;
        }
        for name in package.files(&installed.folder)?.iter().map(|file| Name::of(&file.path)) {
            if let Some(entry) = installed.manifest.entries.get(&name)
                && !ignored.contains(&installed.machine.path_on_node(&installed.path(&name)))
                && installed.damage(&name, entry)?.is_some()
            {
                installed.save_edited(&name)?;
                damaged.insert(package.metadata.clone());
            }
        }
    }
    Ok(damaged)
}

async fn install(
    pip: &Pip,
    (installed, account): (&Installed<'_>, &Account),
    is_repair: bool,
    context: &mut Context<'_>,
) -> Result<(), StepError> {
    files::apply(context.machine, &pip.requirements_file())?;
    let folder = installed.folder.to_string_lossy().into_owned();
    let present = skeleton(&installed.folder);
    if !is_repair || !environment::is_complete(&installed.folder) {
        // Python writes these again.
        for name in present.iter().map(|path| Name::of(Path::new(path))) {
            if let Some(entry) = installed.manifest.entries.get(&name)
                && !entry.content.is_at(&installed.path(&name))?
            {
                installed.save_edited(&name)?;
            }
        }
        let (program, arguments) = account.command_line("python3", &["-m", "venv", &folder]);
        subprocess::succeed(context, program, &arguments.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    }
    run_pip((installed, account), &["-r", &format!("{folder}/requirements.txt")], context).await
}

fn note_others(installed: &mut Installed<'_>) {
    let own = installed.manifest.entries.iter().filter(|(_, entry)| entry.is_own).map(|(name, _)| name.path());
    let own: BTreeSet<String> = own
        .map(|path| {
            Distribution::of(path.clone()).map_or_else(|| path.to_string_lossy().into_owned(), |package| package.name)
        })
        .collect();
    let found =
        distributions(&installed.folder).into_iter().map(|package| package.name).chain(skeleton(&installed.folder));
    installed.manifest.of_others = found.filter(|name| !own.contains(name)).collect();
}

async fn reinstall(
    pip: &Pip,
    (installed, account): (&Installed<'_>, &Account),
    package: &Distribution,
    context: &mut Context<'_>,
) -> Result<(), StepError> {
    // The options choose the index, and may contain its password.
    let options =
        pip.requirements.lines().map(str::trim).filter(|line| line.starts_with('-') && !line.starts_with("--hash"));
    let mut text: String = options.flat_map(|line| [line, "\n"]).collect();
    text.extend([&package.requirement(&installed.folder), "\n"]);
    let file = account.private_file(context.scratch, &text)?;
    run_pip((installed, account), &["--force-reinstall", "--no-deps", "-r", &file.path().to_string_lossy()], context)
        .await
}

async fn run_pip(
    (installed, account): (&Installed<'_>, &Account),
    arguments: &[&str],
    context: &mut Context<'_>,
) -> Result<(), StepError> {
    let command = account.command(&installed.folder.join("bin/python3"), &[&INSTALL, arguments].concat());
    let proxy = Proxy::start(context.machine).await?;
    // A user could read the password of the proxy.
    let command = if account.uid().is_none() { proxy.serving(command) } else { command };
    match subprocess::run(context, command).await? {
        0 => Ok(()),
        code => Err(StepError::Exit { program: "pip install".to_owned(), code }),
    }
}

/// The names of the packages that the requirements or the packages of others need. `None` if that is unknown.
async fn needed(installed: &Installed<'_>, account: &Account) -> Option<BTreeSet<String>> {
    let mut command = account.command(&installed.folder.join("bin/python3"), &["-I", "-c", NEEDED]);
    command.arg(installed.folder.join("requirements.txt")).args(&installed.manifest.of_others);
    let output = blocking(move || subprocess::output_of(command)).await;
    if output.is_err() && !installed.manifest.entries.is_empty() {
        installed
            .machine
            .warn("packages that are no longer required stay, since some requirements have no name".to_owned());
    }
    Some(output.ok()?.lines().map(str::to_owned).collect())
}

/// Adds the environment itself and the files of these packages to the manifest, unless it has them.
fn record(installed: &mut Installed<'_>, packages: &[Distribution]) -> Result<(), StepError> {
    for path in skeleton(&installed.folder) {
        add(installed, Path::new(&path), &path, None)?;
    }
    for package in packages {
        for file in package.files(&installed.folder)? {
            add(installed, &file.path, &package.name, file.size.zip(file.sha256))?;
            installed.manifest.entries.entry(Name::of(&file.path)).and_modify(|entry| entry.is_program = true);
        }
    }
    Ok(())
}

/// `part` is what the file belongs to, and `recorded` its size and hash according to pip.
fn add(
    installed: &mut Installed<'_>,
    path: &Path,
    part: &str,
    recorded: Option<(u64, String)>,
) -> Result<(), StepError> {
    let name = Name::of(path);
    if installed.manifest.entries.contains_key(&name) {
        return Ok(());
    }
    installed.add_existing(path, !installed.manifest.of_others.contains(part))?;
    if let Some(Content::File { size, sha256, .. }) =
        installed.manifest.entries.get_mut(&name).map(|entry| &mut entry.content)
    {
        *sha256 = match recorded {
            Some((recorded_size, hash)) if recorded_size == *size => Some(hash),
            _ => Some(sha256_of(&installed.folder.join(path))?),
        };
    }
    Ok(())
}

/// Adds what pip has installed for a step that has not ended.
pub(super) fn record_interrupted(installed: &mut Installed<'_>) -> Result<(), StepError> {
    let mut packages = distributions(&installed.folder);
    packages.retain(|package| !installed.manifest.entries.contains_key(&Name::of(&package.metadata)));
    for package in &packages {
        for file in package.files(&installed.folder)? {
            installed.manifest.entries.remove(&Name::of(&file.path));
        }
    }
    record(installed, &packages)
}

/// `hash`: that of the step, if the script has installed these very requirements.
pub(super) fn adopt(machine: &Machine, pip: &Pip, hash: Option<String>, is_of_image: bool) -> Result<(), StepError> {
    let mut installed = Installed::read(machine, &pip.item(), &pip.folder)?;
    if installed.manifest.stage != Stage::New {
        return Ok(());
    }
    let ledger = Ledger::on(machine);
    installed.manifest.is_of_image = is_of_image;
    if is_of_image {
        ledger.record_own_folder(&installed.folder)?;
    } else {
        note_others(&mut installed);
        installed.manifest.has_unrecorded = true;
    }
    let file = pip.requirements_file();
    ledger.record_own_file(&resolve(machine, &file.path)?, &file.content)?;
    let packages = distributions(&installed.folder);
    record(&mut installed, &packages)?;
    installed.write(hash.map_or(Stage::Changing, Stage::Complete))
}
