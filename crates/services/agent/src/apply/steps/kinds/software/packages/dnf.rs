//! Checks packages with rpm, and installs them with dnf, or with yum on older systems.

use std::path::Path;
use std::process::Command;

use muster_cloudinit::host::{DNF_OPTIONS, DNF_SETTINGS};
use muster_cloudinit::{Package, Packages};

use super::{daemons, run_unlocked, spelled};
use crate::apply::steps::StepError;
use crate::apply::steps::context::{Context, Machine};
use crate::apply::subprocess;

/// dnf waits for its own locks, but not for those of rpm, whose database has one of two places.
const LOCKS: [&str; 2] = ["/var/lib/rpm/.rpm.lock", "/usr/lib/sysimage/rpm/.rpm.lock"];

pub(super) fn missing<'a>(machine: &Machine, packages: &'a Packages) -> Result<Vec<&'a Package>, StepError> {
    let program = machine.find("rpm").unwrap_or_default();
    let finds = |arguments: &[&str]| {
        let query = subprocess::command(&program, &[&["--query", "--quiet"], arguments].concat());
        subprocess::ask(query).map(|finished| finished.is_success())
    };
    let mut missing = Vec::new();
    for package in &packages.packages {
        let is_installed = finds(&["--", &spelled(package, '-')])?
            || package.version.is_none() && finds(&["--whatprovides", "--", &package.name])?;
        missing.extend((!is_installed).then_some(package));
    }
    Ok(missing)
}

pub(super) async fn install(names: &[String], context: &mut Context<'_>) -> Result<(), StepError> {
    // Packages such as `epel-release` and `centos-release-nfs-ganesha5` add the repositories of the others.
    let (first, others): (Vec<&str>, _) =
        names.iter().map(String::as_str).partition(|name| name.split('-').skip(1).any(|word| word == "release"));
    for names in [first, others].into_iter().filter(|names| !names.is_empty()) {
        run(context, &names.join(", "), &[&["install"], names.as_slice()].concat()).await?;
    }
    Ok(())
}

pub(super) async fn run(context: &mut Context<'_>, what: &str, arguments: &[&str]) -> Result<(), StepError> {
    let Some((name, program)) = ["dnf", "yum"].into_iter().find_map(|name| Some((name, context.machine.find(name)?)))
    else {
        return Err(StepError::NoPackageManager { packages: what.to_owned() });
    };
    let home = daemons::home_of_rpm(context.machine);
    let command = || {
        let mut command = command(&program);
        command.args(arguments).envs(home.iter().map(|home| ("HOME", home)));
        command
    };
    match run_unlocked(context, &LOCKS, command).await? {
        0 => Ok(()),
        code => Err(StepError::Exit { program: format!("{name} {}", arguments[0]), code }),
    }
}

/// dnf or yum with all options that decide its result.
pub(super) fn command(program: &Path) -> Command {
    let mut command = subprocess::command(program, &DNF_SETTINGS);
    command.args(DNF_OPTIONS);
    // dnf refuses the option without which yum ignores unknown names.
    command.args(program.ends_with("yum").then_some("--setopt=skip_missing_names_on_install=False"));
    command
}
