//! Checks packages whose names have a release, as in `curl/bookworm-backports`. dpkg does not record where a package came from.
//!
//! Such a package must be at least as new as the release's version. The version that an installation has reached is
//! recorded, so a later version in that release is an ordinary update, and no drift.

use muster_cloudinit::{Package, Packages};

use super::{apt, database};
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::{Machine, StepError};
use crate::apply::subprocess;

/// The installed packages that may not have the version of their release.
#[derive(Default)]
pub(super) struct Comparison<'a> {
    pub(super) older: Vec<&'a Package>,
    /// The package lists lack their release.
    pub(super) unknown: Vec<&'a Package>,
}

pub(super) fn compare<'a>(machine: &Machine, packages: &'a Packages) -> Result<Comparison<'a>, StepError> {
    let mut comparison = Comparison::default();
    for (package, installed) in installed(machine, packages)? {
        let recorded = Ledger::on(machine).record::<String>(&key(package))?;
        match recorded.or_else(|| offered_version(machine, &package.name)) {
            Some(wanted) if database::is_higher_version(machine, &wanted, &installed)? => {
                comparison.older.push(package);
            }
            Some(_) => {}
            None => comparison.unknown.push(package),
        }
    }
    Ok(comparison)
}

/// Records the versions of the packages that have reached those of their releases.
pub(super) fn record(machine: &Machine, packages: &Packages) -> Result<(), StepError> {
    let ledger = Ledger::on(machine);
    for (package, installed) in installed(machine, packages)? {
        if ledger.record::<String>(&key(package))?.is_none()
            && let Some(offered) = offered_version(machine, &package.name)
            && !database::is_higher_version(machine, &offered, &installed)?
        {
            ledger.put_record(&key(package), &offered)?;
        }
    }
    Ok(())
}

/// Those that name a release and no version, each with the version that it has.
fn installed<'a>(machine: &Machine, packages: &'a Packages) -> Result<Vec<(&'a Package, String)>, StepError> {
    let mut found = Vec::new();
    for package in packages.packages.iter().filter(|package| package.name.contains('/') && package.version.is_none()) {
        found.extend(apt::find(machine, &package.name)?.map(|entry| (package, entry.version)));
    }
    Ok(found)
}

fn offered_version(machine: &Machine, name: &str) -> Option<String> {
    // Without its caches, apt writes no file.
    let arguments = ["--option=Dir::Cache::pkgcache=", "--option=Dir::Cache::srcpkgcache=", "show", "--", name];
    let description = subprocess::output_of(subprocess::command(&machine.find("apt-cache")?, &arguments)).ok()?;
    description.lines().find_map(|line| line.strip_prefix("Version: ")).map(str::to_owned)
}

fn key(package: &Package) -> String {
    format!("version of {}", package.name)
}
