//! Checks and installs packages with the node's package manager: apt or dnf.

pub(in crate::apply) mod absent;
pub(super) mod apt;
pub(in crate::apply) mod configuration;
pub(super) mod conflicts;
pub(in crate::apply) mod daemons;
pub(in crate::apply) mod database;
mod dnf;
pub(in crate::apply) mod file;
pub(in crate::apply) mod hold;
mod release;

use std::io;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use async_trait::async_trait;
use database::query_rpm;
pub(in crate::apply) use database::uses_rpm;
use muster_api::{Difference, Notice};
use muster_cloudinit::kinds::software::simulation;
use muster_cloudinit::{Item, Package, Packages, UpdateIndex, Upgrade};
use muster_stdx::Backoff;
use nix::fcntl::{FcntlArg, fcntl};
use nix::unistd::{AccessFlags, access};
use tokio::time::Instant;

use super::package_route::proxy::Proxy;
use crate::apply::journal::StepDetails;
use crate::apply::shell::SHELL;
use crate::apply::steps::StepError;
use crate::apply::steps::context::{Applied, Context, Machine, blocking};
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation, unless};
use crate::apply::subprocess;

/// Other programs install packages, too, above all on new machines.
const LOCK_WAIT: Duration = Duration::from_mins(10);
const PAUSE_FIRST: Duration = Duration::from_millis(5);
const PAUSE_LONGEST: Duration = Duration::from_millis(500);
/// Alpine's list of installed packages.
const APK_DATABASE: &str = "/lib/apk/db/installed";

#[async_trait]
impl Applies for Packages {
    fn observe(&self, machine: &Machine, done: Option<&StepDetails>) -> Observation {
        let database = database::path(machine);
        let mut differences = Vec::new();
        for package in missing(machine, self)? {
            let name = &package.name;
            let text = match &package.version {
                Some(new) if let Some(old) = version_of(machine, name)? => {
                    format!("the package {name} changes from version {old} to {new}")
                }
                _ => format!("new package {name}"),
            };
            differences.push(Difference::new(database, text).lacking(&Item::Package(name.clone())));
        }

        // The image of a node may have a package, but no lists.
        let release::Comparison { older, unknown } = release::compare(machine, self)?;
        for package in older.into_iter().chain(unknown.into_iter().filter(|_| done.is_none())) {
            let text = format!("the package {} gets the version of its release", package.name);
            differences.push(Difference::new(database, text).lacking(&Item::Package(package.name.clone())));
        }
        Ok(differences)
    }

    fn forecast(&self, machine: &Machine) -> Forecast {
        let mut missing = missing(machine, self).unwrap_or_default();
        missing.extend(release::compare(machine, self).unwrap_or_default().older);
        let mut notices = conflicts::notices(machine, &conflicts::key(self));
        if !missing.is_empty() && machine.is_live() {
            let output =
                subprocess::output_of(subprocess::command(Path::new(SHELL), &["-c", &simulation::script(missing)]));
            notices.extend(simulation::parse(&output.unwrap_or_default()).into_iter().map(|found| {
                Notice::new(Item::Package(found.package).to_string(), found.effect)
                    .interrupting_if(true)
                    .removal_if(found.is_removal)
            }));
        }
        Forecast { obstacles: Vec::new(), notices: notices.into_iter().collect() }
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        let applied = install(self, context).await?;
        release::record(context.machine, self)?;
        Ok(applied)
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: ["packages: [app=1]", "packages: [app=2]"],
            setup: "stand_in apt-get; mkdir -p var/lib/dpkg",
            existing: "bin/apt-get install app=3",
            by_hand: "rm var/lib/dpkg/status",
            probe: "grep Version var/lib/dpkg/status",
            shows: ["Version: 1", "Version: 2"],
            kept: &["package:app"],
        }
    }
}

#[async_trait]
impl Applies for UpdateIndex {
    fn observe(&self, _: &Machine, _: Option<&StepDetails>) -> Observation {
        Ok(Vec::new())
    }

    fn forecast(&self, _: &Machine) -> Forecast {
        Forecast::default()
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        if uses_rpm(context.machine) {
            dnf::run(context, "package lists", &["makecache"]).await?;
        } else {
            apt::run(context, "package lists", &["update"]).await?;
        }
        Ok(Applied::changed(true))
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: ["package_update: true", "package_update: true"],
            setup: "stand_in apt-get; mkdir -p var/lib/dpkg",
            existing: "",
            by_hand: "",
            probe: "ls ../apt",
            shows: ["update", "update"],
            kept: &[],
        }
    }
}

#[async_trait]
impl Applies for Upgrade {
    fn observe(&self, machine: &Machine, done: Option<&StepDetails>) -> Observation {
        Ok(unless(done.is_some(), database::path(machine), "all packages are upgraded"))
    }

    fn forecast(&self, _: &Machine) -> Forecast {
        Forecast::default()
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        if uses_rpm(context.machine) {
            dnf::run(context, "upgrades", &["upgrade"]).await?;
        } else {
            apt::run(context, "upgrades", &["update"]).await?;
            apt::run(context, "upgrades", &["dist-upgrade"]).await?;
        }
        Ok(Applied::changed(true))
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: ["package_upgrade: true", "package_upgrade: true"],
            setup: "stand_in apt-get; mkdir -p var/lib/dpkg",
            existing: "",
            by_hand: "",
            probe: "ls ../apt",
            shows: ["dist-upgrade update", "dist-upgrade update"],
            kept: &[],
        }
    }
}

fn version_of(machine: &Machine, name: &str) -> Result<Option<String>, StepError> {
    if uses_rpm(machine) {
        Ok(query_rpm(machine, &["--queryformat=%{EVR}", "--", name]))
    } else {
        apt::version_of(machine, name)
    }
}

/// Names that other packages provide count as installed. Needs no package manager.
pub(in crate::apply) fn missing<'a>(machine: &Machine, packages: &'a Packages) -> Result<Vec<&'a Package>, StepError> {
    if uses_rpm(machine) {
        return dnf::missing(machine, packages);
    }
    let path = machine.inside(APK_DATABASE);
    let of_alpine = match fs_err::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        read => read.map_err(StepError::read(&path))?,
    };
    let has = |package: &Package| of_alpine.lines().any(|line| line.strip_prefix("P:") == Some(&package.name));
    Ok(apt::missing(machine, packages)?
        .into_iter()
        .filter(|package| package.version.is_some() || !has(package))
        .collect())
}

async fn install(packages: &Packages, context: &mut Context<'_>) -> Result<Applied, StepError> {
    let uses_rpm = uses_rpm(context.machine);
    let mut missing = missing(context.machine, packages)?;
    if !uses_rpm {
        missing.extend(apt::incomplete_tasks(packages, context).await?);
        missing.extend(older_than_release(packages, context).await?);
    }
    if missing.is_empty() {
        return Ok(Applied::default());
    }
    let names: Vec<String> = missing.iter().map(|package| spelled(package, if uses_rpm { '-' } else { '=' })).collect();
    if access(&context.machine.inside("/usr"), AccessFlags::W_OK) == Err(nix::errno::Errno::EROFS) {
        return Err(StepError::UsrReadOnly { packages: names.join(", ") });
    }
    if !uses_rpm {
        apt::run(context, &names.join(", "), &["update"]).await?;
        conflicts::refuse_unplanned(&conflicts::key(packages), &names, context).await?;
    }
    let machine = context.machine;
    let mut held = Vec::new();
    for package in missing.iter().filter(|package| packages.held.contains(&package.name)) {
        if hold::is_held(machine, &package.name)? {
            hold::release(machine, &package.name).await?;
            held.push(&package.name);
        }
    }
    let installed =
        if uses_rpm { dnf::install(&names, context).await } else { install_with_apt(&names, context).await };
    for name in held {
        hold::set(machine, name).await?;
    }
    installed.map(|()| Applied::changed(true))
}

async fn install_with_apt(names: &[String], context: &mut Context<'_>) -> Result<(), StepError> {
    if daemons::is_holding(context.machine) {
        let (machine, all) = (context.machine.clone(), names.to_vec());
        let first = blocking(move || Ok(apt::without_users_of_databases(&machine, &all))).await?;
        if !first.is_empty() {
            apt::install(&first, context).await?;
            if !daemons::awaited_by_held(context.machine)?.is_empty() {
                return Err(StepError::NeedsDaemons);
            }
        }
    }
    apt::install(names, context).await
}

/// Fetches the lists if they lack a release. A node that cannot do that keeps the version that it has.
async fn older_than_release<'a>(
    packages: &'a Packages,
    context: &mut Context<'_>,
) -> Result<Vec<&'a Package>, StepError> {
    let machine = context.machine;
    let release::Comparison { older, unknown } = release::compare(machine, packages)?;
    let Some(first) = unknown.first() else { return Ok(older) };
    if apt::run(context, &first.name, &["update", "--option=APT::Update::Error-Mode=any"]).await.is_err() {
        machine
            .warn(format!("the version of {} is not checked, since the package lists cannot be fetched", first.name));
        return Ok(older);
    }
    // apt says what is wrong with a release that is still unknown.
    let release::Comparison { older, unknown } = release::compare(machine, packages)?;
    Ok([older, unknown].concat())
}

/// Runs a program of the package manager without a step's log, as a removal has to.
async fn run_quietly(machine: &Machine, name: &str, arguments: &[&str]) -> Result<(), StepError> {
    let failed = |source| StepError::Program { program: format!("{name} {}", arguments[0]), source };
    let program = machine.find(name).ok_or_else(|| failed(io::ErrorKind::NotFound.into()))?;
    let backoff = Backoff::new(PAUSE_FIRST, PAUSE_LONGEST).until(Instant::now() + LOCK_WAIT);
    backoff.poll(|| held(machine, &apt::LOCKS).is_none()).await;
    let mut command = match name {
        "apt-get" => apt::command(machine, &program),
        "dnf" => dnf::command(&program),
        _ => subprocess::command(&program, &[]),
    };
    command.args(arguments);
    let result = subprocess::run_until(command, Instant::now() + crate::apply::limit::PACKAGES_TIMEOUT).await;
    result.map_err(|reason| failed(io::Error::other(format!("it {reason}"))))
}

/// `None` unless a package has this very name; one that only provides it does not count.
fn installed_version(machine: &Machine, name: &str) -> Result<Option<String>, StepError> {
    if uses_rpm(machine) { version_of(machine, name) } else { Ok(apt::find(machine, name)?.map(|entry| entry.version)) }
}

/// The name, and the version after the separator.
fn spelled(package: &Package, separator: char) -> String {
    package
        .version
        .as_ref()
        .map_or_else(|| package.name.clone(), |version| format!("{}{separator}{version}", package.name))
}

/// Runs a program that fails if one of these files is locked, when none is. Returns its exit code.
async fn run_unlocked(
    context: &mut Context<'_>,
    locks: &[&str],
    command: impl Fn() -> Command,
) -> Result<i32, StepError> {
    let until = Instant::now() + LOCK_WAIT;
    loop {
        wait_for_locks(context, locks, until).await?;
        let running = daemons::running(context.machine).await?;
        let proxy = Proxy::start(context.machine).await?;
        let code = subprocess::run(context, proxy.serving(command())).await?;
        daemons::note_escaped(context.machine, running).await?;
        // Another program may have been faster.
        if code == 0 || held(context.machine, locks).is_none() || Instant::now() >= until {
            return Ok(code);
        }
    }
}

async fn wait_for_locks(context: &mut Context<'_>, locks: &[&str], until: Instant) -> Result<(), StepError> {
    let Some(lock) = held(context.machine, locks) else { return Ok(()) };
    context.log.line(&format!("waiting for another program that has locked {lock}")).map_err(StepError::Log)?;
    let (machine, backoff) = (context.machine, Backoff::new(PAUSE_FIRST, PAUSE_LONGEST).until(until));
    tokio::select! {
        // There is no event when a lock is released.
        _ = backoff.poll(|| held(machine, locks).is_none()) => Ok(()),
        // Neither loses anything when it is dropped.
        error = context.limit.reached() => Err(error),
    }
}

fn held<'a>(machine: &Machine, locks: &[&'a str]) -> Option<&'a str> {
    locks.iter().copied().find(|path| is_locked(&machine.inside(path)))
}

/// Whether another process holds a lock on a file.
fn is_locked(path: &Path) -> bool {
    let Ok(file) = fs_err::OpenOptions::new().write(true).open(path) else { return false };
    let mut found = crate::apply::steps::accounts::whole_file();
    let asked = fcntl(&file, FcntlArg::F_OFD_GETLK(&mut found));
    asked.is_ok() && i32::from(found.l_type) != libc::F_UNLCK
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_that_another_holds_is_seen_and_not_taken() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("lock");
        assert!(!is_locked(&path), "a node without dpkg has no locks");
        let file = fs_err::File::create(&path).unwrap();
        assert!(!is_locked(&path) && !is_locked(&path));
        fcntl(&file, FcntlArg::F_OFD_SETLK(&crate::apply::steps::accounts::whole_file())).unwrap();
        assert!(is_locked(&path));
        // Closing is not enough: a child process that another test is starting has a copy of the descriptor.
        let unlock =
            libc::flock { l_type: libc::F_UNLCK.try_into().unwrap(), ..crate::apply::steps::accounts::whole_file() };
        fcntl(&file, FcntlArg::F_OFD_SETLK(&unlock)).unwrap();
        assert!(!is_locked(&path));
    }
}
